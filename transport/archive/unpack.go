package archive

import (
	"archive/tar"
	"cmp"
	"io"
	"io/fs"
	"os"

	musterv1 "muster/proto/muster/v1"
)

// Unpack checks an archive as Check does, and writes its entries into an empty directory. After an
// error the caller must delete what is there: the hash is verified last. Nothing is synced.
//
// Of the modes, only the owner's right to execute counts. Files get the present time, as in a
// checkout. With the archive's fixed time, a cache that compares time and size, such as Python's
// bytecode, could mistake one version of a file for another.
func Unpack(r io.Reader, a *musterv1.Archive, into *os.Root) error {
	buffer := make([]byte, bufferBytes)
	return read(r, a, func(entry *tar.Header, content io.Reader) error {
		switch entry.Typeflag {
		case tar.TypeDir:
			return into.Mkdir(entry.Name, 0o755)
		case tar.TypeSymlink:
			return into.Symlink(entry.Linkname, entry.Name)
		case tar.TypeLink:
			return into.Link(entry.Linkname, entry.Name)
		}
		file, err := into.OpenFile(entry.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode(fs.FileMode(entry.Mode&0o777)))
		if err != nil {
			return err
		}
		_, err = io.CopyBuffer(struct{ io.Writer }{file}, content, buffer) // File.ReadFrom would allocate another one
		return cmp.Or(err, file.Close())
	})
}

// fileMode returns one of the two modes that files have in archives and copies.
func fileMode(mode fs.FileMode) fs.FileMode {
	if mode&0o100 != 0 {
		return 0o755
	}
	return 0o644
}
