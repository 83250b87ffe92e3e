package bugreport

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"muster/cmd/internal/sys/atomicfile"
)

// writeNew creates a file that only its owner can read. The file appears when it is complete, and
// never replaces another. A path that cannot work fails before write is called.
func writeNew(ctx context.Context, path string, write func(context.Context, io.Writer) error) error {
	if _, err := os.Lstat(path); err == nil {
		return createError(path, fs.ErrExist)
	}
	file, err := atomicfile.Beside(path)
	if err != nil {
		return createError(path, err)
	}
	defer file.Discard()
	err = write(ctx, file)
	if err != nil || ctx.Err() != nil {
		return cmp.Or(ctx.Err(), err)
	}
	// Another process may have taken the name meanwhile. Not every file system has hard links, so an
	// empty file reserves the name.
	reserved, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return createError(path, err)
	}
	_ = reserved.Close()
	err = file.Commit(path)
	if err != nil {
		_ = os.Remove(path)
		return createError(path, err)
	}
	return nil
}

// createError names the user's path, and not the temporary file.
func createError(path string, err error) error {
	return fmt.Errorf("cannot create %s: %w; give another path", path, cmp.Or(errors.Unwrap(err), err))
}

// pack writes the collected files as one directory in a compressed tar file.
func (r *report) pack(w io.Writer) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		data := r.files[name]
		err := archive.WriteHeader(&tar.Header{Name: r.name() + "/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: r.began})
		if err != nil {
			return err
		}
		_, err = archive.Write(data)
		if err != nil {
			return err
		}
	}
	return cmp.Or(archive.Close(), compressed.Close())
}
