package archive

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/klauspost/compress/gzip"

	musterv1 "muster/proto/muster/v1"
)

// compression is quick, since a submit packs each time only to learn the hash.
const compression = 2

// Pack writes the archive to w, and returns its description. The bytes depend only on names,
// contents, targets of links and the right to execute. progress, which may be nil, gets the bytes
// of files that have been read so far. Small files with a credential of Muster stay behind.
func (l *Listing) Pack(ctx context.Context, w io.Writer, progress func(read int64)) (*musterv1.Archive, error) {
	hash, written := sha256.New(), new(counter)
	buffered := bufio.NewWriterSize(io.MultiWriter(w, hash, written), bufferBytes)
	compressed, _ := gzip.NewWriterLevel(buffered, compression) // fails only for a wrong level
	p := &packer{Listing: l, tar: tar.NewWriter(compressed), buffer: make([]byte, bufferBytes), progress: progress}
	for _, e := range l.entries {
		var err error
		switch e.kind {
		case tar.TypeReg:
			err = p.packFile(ctx, e)
		case tar.TypeDir:
			err = p.tar.WriteHeader(&tar.Header{Typeflag: e.kind, Name: e.name + "/", Mode: 0o755})
		default:
			err = p.tar.WriteHeader(&tar.Header{Typeflag: e.kind, Name: e.name, Linkname: e.target, Mode: 0o777})
		}
		if err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(p.tar.Close(), compressed.Close(), buffered.Flush()); err != nil {
		return nil, err
	}
	return &musterv1.Archive{Hash: hash.Sum(nil), Bytes: uint64(*written), UnpackedBytes: uint64(p.read)}, nil
}

type counter uint64

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}

// packer is one call of Pack.
type packer struct {
	*Listing
	tar      *tar.Writer
	buffer   []byte
	read     int64
	progress func(read int64)
}

// packFile writes a regular file to the archive. It fails if the file has changed since the scan.
func (p *packer) packFile(ctx context.Context, e entry) error {
	// It may have become a link or a pipe since the scan.
	file, err := os.OpenFile(p.pathOf(e.name), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return unreadable(e.name, err)
	}
	defer file.Close()
	before, err := file.Stat()
	if err != nil || !before.Mode().IsRegular() || before.Size() != e.size {
		return changed(e.name)
	}
	// An empty file takes one round too, which writes its header.
	for left, first := e.size, true; first || left > 0; first = false {
		piece := p.buffer[:min(left, bufferBytes)]
		if err := readPiece(file, e.name, piece); err != nil {
			return err
		}
		if e.size <= bufferBytes && hasCredential(piece) {
			p.notef("%q is not uploaded: it contains a Muster secret or token", e.name)
			p.Files--
			return nil
		}
		if first {
			header := &tar.Header{Typeflag: e.kind, Name: e.name, Size: e.size, Mode: int64(fileMode(before.Mode()))}
			if err := p.tar.WriteHeader(header); err != nil {
				return err
			}
		}
		if err := p.writePiece(ctx, piece); err != nil {
			return err
		}
		left -= int64(len(piece))
	}
	after, err := file.Stat()
	if err != nil || after.Size() != e.size || !after.ModTime().Equal(before.ModTime()) {
		return changed(e.name)
	}
	return nil
}

// readPiece fills piece from a file. A file that ends too early has changed.
func readPiece(file io.Reader, name string, piece []byte) error {
	_, err := io.ReadFull(file, piece)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return changed(name)
	case err != nil:
		return unreadable(name, err)
	}
	return nil
}

// writePiece writes a piece of a file, and reports the progress unless ctx has ended.
func (p *packer) writePiece(ctx context.Context, piece []byte) error {
	if _, err := p.tar.Write(piece); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	p.read += int64(len(piece))
	if p.progress != nil {
		p.progress(p.read)
	}
	return nil
}
