package puller

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/gzip"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
)

const (
	// maxParts bounds the manifests, configurations and layers in an archive or an OCI layout.
	maxParts = 10_000
	// maxPadding bounds the bytes after the last entry of a layer.
	maxPadding = 16 << 20
	pipeBytes  = 1 << 20
)

var (
	errChanged      = errors.New("it has changed since the submission; submit the job again")
	errTooManyParts = fmt.Errorf("it has more than %d parts; "+
		"write one image with `docker save`, or unpack a root file system into a directory", maxParts)
)

func (c *child) fromRegistry() (Result, error) {
	pinned := image.Pinned{Image: &musterv1.Image{Name: c.Name, Digest: c.Digest}, Credentials: c.Credentials}
	repository, err := image.NewRepository(pinned)
	if err != nil {
		return Result{}, err
	}
	if c.Retries {
		repository.Retry = func(cause error, pause time.Duration) bool {
			c.send(report{Retry: &retry{Cause: *newFailure(cause), Pause: pause}})
			return true // an agent that gives up kills the child
		}
	}
	dir, err := os.OpenRoot(c.BlobDir) // with the agent's rights
	if err == nil {
		c.blobs = blobs{meter: c.meter, dir: dir, partial: partialName(c.Dir)}
		repository.Cache = c.blobs.open
	}
	if err := c.becomeUser(); err != nil {
		return Result{}, err
	}
	if err := c.leaveRoot(); err != nil {
		return Result{}, err
	}
	contents, err := repository.Read(context.Background())
	if err != nil {
		return Result{}, err
	}
	return c.fromLayers(contents)
}

func (c *child) fromLayers(contents *image.Contents) (Result, error) {
	var total uint64
	for _, layer := range contents.Layers {
		total += min(uint64(layer.Size), maxBytes+1) // so that the sum cannot overflow
	}
	if total > maxBytes {
		return Result{}, errTooLarge
	}
	c.done.Store(0)
	c.total.Store(total)
	c.advance()
	t := &tree{meter: c.meter}
	for i, layer := range contents.Layers {
		if err := t.unpack(layer); err != nil {
			return Result{}, fmt.Errorf("layer %d: %w", i+1, err)
		}
		c.blobs.keepVerified()
		runtime.GC() // the next zstd window reuses the memory of this one
	}
	return Result{
		Env: contents.Env, Entrypoint: contents.Entrypoint, Cmd: contents.Cmd, WorkingDir: contents.WorkingDir,
	}, nil
}

// unpack applies a layer to the tree. One goroutine decompresses while another writes the files.
func (t *tree) unpack(layer image.Layer) error {
	reader, writer := io.Pipe()
	defer reader.Close()
	go func() {
		out := bufio.NewWriterSize(writer, pipeBytes)
		err := layer.Copy(out, t.meter)
		if err == nil {
			err = out.Flush()
		}
		writer.CloseWithError(err)
	}()
	in := bufio.NewReaderSize(reader, pipeBytes)
	if err := t.applyLayer(in); err != nil {
		return err
	}
	// Read on to the end of the stream, since layer.Copy verifies the digest only there.
	if _, err := in.Discard(maxPadding); err != io.EOF {
		return cmp.Or(err, errors.New("it continues after its last entry"))
	}
	return nil
}

func (c *child) fromPath() (Result, error) {
	if err := c.becomeUser(); err != nil {
		return Result{}, err
	}
	file, err := os.OpenFile(c.Name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return Result{}, fmt.Errorf("%w; put the image where the job's user can read it on all hosts", err)
	}
	before, err := file.Stat()
	if err != nil {
		return Result{}, err
	}
	if err := c.checkFingerprint(file); err != nil {
		return Result{}, err
	}
	if before.IsDir() {
		return c.fromDirectory(file)
	}
	c.total.Store(uint64(before.Size()))
	result, err := c.fromFile(file)
	after, statErr := file.Stat()
	if statErr != nil || after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime()) {
		return Result{}, errChanged
	}
	return result, err
}

// checkFingerprint returns errChanged if the file or directory has changed since the submission.
func (c *child) checkFingerprint(file *os.File) error {
	var seen amount
	digest, err := image.Fingerprint(file, func() error {
		c.advance()
		return seen.add(0, 1) // counts one file, and fails beyond maxFiles
	})
	if err == nil && digest != c.Digest {
		return errChanged
	}
	return err
}

// The first bytes of a file show its format.
const (
	squashfsMagic  = "hsqs"
	gzipMagic      = "\x1f\x8b"
	sifMagic       = "SIF_MAGIC"
	sifMagicOffset = 32
)

func (c *child) fromFile(file *os.File) (Result, error) {
	if err := c.leaveRoot(); err != nil {
		return Result{}, err
	}
	head := make([]byte, 64)
	if _, err := file.ReadAt(head, 0); err != nil {
		return Result{}, unknownFormat(err)
	}
	switch magic := string(head); {
	case strings.HasPrefix(magic, squashfsMagic):
		return c.fromSquashfs(file, 0)
	case strings.HasPrefix(magic[sifMagicOffset:], sifMagic):
		return c.fromSIF(file)
	case strings.HasPrefix(magic, gzipMagic):
		// The manifest comes last and the layers have no order, so decompress into a seekable file.
		plain, err := gzip.NewReader(io.TeeReader(file, c.meter))
		if err != nil {
			return Result{}, unknownFormat(err)
		}
		file, err = c.spool(plain)
		if err != nil {
			return Result{}, err
		}
	}
	return c.fromArchive(file)
}

func unknownFormat(cause error) error {
	return fmt.Errorf("the file is incomplete or not an image (%v); "+
		"give a .sqsh, a .sif, or an archive of `docker save` or OCI, plain or with gzip", cause)
}

// fromArchive indexes the files of a tar archive, and then unpacks the image that they form.
func (c *child) fromArchive(file *os.File) (Result, error) {
	parts := map[string]*io.SectionReader{}
	links := map[string]string{}
	in := io.NewSectionReader(file, 0, math.MaxInt64)
	archive := tar.NewReader(in)
	for range maxParts {
		c.advance()
		header, err := archive.Next()
		if err == io.EOF {
			for name, target := range links {
				parts[name] = parts[target]
			}
			return c.fromParts(parts)
		}
		if err != nil {
			return Result{}, unknownFormat(err)
		}
		if len(header.Name)+len(header.Linkname) > maxPathBytes {
			return Result{}, unknownFormat(syscall.ENAMETOOLONG)
		}
		name := strings.Clone(path.Clean(header.Name)) // a substring would keep its whole PAX header
		switch header.Typeflag {
		case tar.TypeReg:
			offset, _ := in.Seek(0, io.SeekCurrent)
			parts[name] = io.NewSectionReader(file, offset, header.Size)
		case tar.TypeSymlink: // Docker saves a repeated layer as a link
			links[name] = path.Join(path.Dir(name), header.Linkname)
		}
	}
	return Result{}, errTooManyParts
}

func (c *child) fromParts(parts map[string]*io.SectionReader) (Result, error) {
	contents, err := image.ReadFiles(parts)
	if err != nil {
		return Result{}, err
	}
	return c.fromLayers(contents)
}
