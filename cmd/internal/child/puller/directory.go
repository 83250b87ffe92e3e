package puller

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// maxLinkBytes bounds the memory that tracks hard links. Beyond it, linked files are copied.
const maxLinkBytes = 64 << 20

// fromDirectory unpacks an OCI layout, or copies a root file system. It checks the fingerprint
// again after the walk, since the directory may have changed meanwhile.
func (c *child) fromDirectory(dir *os.File) (Result, error) {
	read := c.copyRoot
	parts := map[string]*io.SectionReader{}
	_, err := os.Stat(filepath.Join(c.Name, "oci-layout"))
	isLayout := err == nil
	if isLayout {
		read = func() error { return c.openParts(parts) }
	}
	err = read()
	if errors.Is(err, fs.ErrPermission) {
		return Result{}, fmt.Errorf("%w; make all files of the image readable for the job's user", err)
	}
	if err := cmp.Or(c.checkFingerprint(dir), err); err != nil {
		return Result{}, err
	}
	if err := c.leaveRoot(); err != nil {
		return Result{}, err
	}
	if !isLayout {
		return readSettings() // the variables and the entry point, from scripts in the tree
	}
	return c.fromParts(parts)
}

// walkSource visits the files of the source by their relative names.
func (c *child) walkSource(visit func(name string, info fs.FileInfo) error) error {
	root := filepath.Clean(c.Name) + "/" // the slash makes walk follow a source that is a link
	return walk(root, func(name string, info fs.FileInfo) error {
		c.advance()
		return visit(strings.TrimPrefix(name, root), info)
	})
}

// openParts opens all files of an OCI layout in advance, before leaveRoot drops the right to do so.
func (c *child) openParts(parts map[string]*io.SectionReader) error {
	return c.walkSource(func(name string, info fs.FileInfo) error {
		if !info.Mode().IsRegular() {
			return nil
		}
		if len(parts) == maxParts {
			return errTooManyParts
		}
		file, err := os.Open(filepath.Join(c.Name, name))
		parts[name] = io.NewSectionReader(file, 0, info.Size())
		return err
	})
}

// copyRoot copies a root file system as if it were a single layer.
func (c *child) copyRoot() error {
	var size amount
	err := c.walkSource(func(_ string, info fs.FileInfo) error { return size.add(info.Size(), 1) })
	if err != nil {
		return err
	}
	c.total.Store(size.Bytes)
	copier := copier{tree: tree{meter: c.meter}, source: c.Name, firstNames: map[inode]string{}}
	err = c.walkSource(func(name string, info fs.FileInfo) error {
		if err := copier.copy(name, info); err != nil {
			return fmt.Errorf("%.200q: %w", name, err)
		}
		return nil
	})
	return cmp.Or(err, copier.leaveParent()) // restores the time of the last directory
}

type inode struct{ device, number uint64 }

type copier struct {
	tree
	source     string
	firstNames map[inode]string // the first copied name of each file with hard links
	linkBytes  int
}

func (c *copier) copy(name string, info fs.FileInfo) error {
	if info.Mode().Type() == fs.ModeSocket {
		return nil
	}
	header, err := tar.FileInfoHeader(ownerless{info}, "")
	if err != nil {
		return err
	}
	header.Name = name
	if header.Typeflag == tar.TypeSymlink {
		header.Linkname, err = os.Readlink(filepath.Join(c.source, name))
		if err != nil {
			return err
		}
	}
	if header.Typeflag != tar.TypeReg {
		return c.add(header, nil)
	}
	stat := info.Sys().(*syscall.Stat_t)
	id := inode{uint64(stat.Dev), stat.Ino}
	if first, ok := c.firstNames[id]; ok {
		return c.add(&tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: first}, nil)
	}
	if stat.Nlink > 1 && c.linkBytes < maxLinkBytes {
		const mapEntryBytes = 64
		c.linkBytes += len(c.source) + len(name) + mapEntryBytes
		c.firstNames[id] = name
	}
	file, err := os.OpenFile(filepath.Join(c.source, name), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	return c.add(header, io.TeeReader(io.LimitReader(file, header.Size), c.meter))
}

// ownerless keeps package tar from looking up the names of users.
type ownerless struct{ fs.FileInfo }

func (ownerless) Sys() any { return nil }
