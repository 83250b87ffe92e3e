package puller

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"time"
)

// A blob is a layer, a manifest or a configuration as its registry has sent it. Request.BlobDir
// keeps the blobs of one owner under their digests, so that the next try or tag fetches only the
// rest.
//
// A download is copied to a file that has its full size from the start, so that the agent can count
// it. The file gets its name once the digest is verified. It is not synced, so each use verifies it
// again. The agent may empty any of these files at any time, since images need the room more. So no
// failure here fails a pull: a copy is given up, and a read goes on at the registry.

// maxDocumentBytes is more than package image reads of a manifest or a configuration.
const maxDocumentBytes = 8 << 20

// blobs serves one blob at a time.
type blobs struct {
	meter   *meter
	dir     *os.Root
	partial string // the name of the copy in progress

	// These describe that copy. file is nil if there is none.
	file            *os.File
	digest          string
	size, unflushed int64
}

// partialName differs between the pulls that may run at the same time.
func partialName(imageDir string) string {
	return fmt.Sprintf("partial-%x", sha256.Sum256([]byte(imageDir)))
}

type readCloser struct {
	io.Reader
	io.Closer
}

// open implements image.Repository.Cache.
func (b *blobs) open(digest string, size int64, fetch func(offset int64) io.ReadCloser) io.ReadCloser {
	file, keptSize := b.find(digest)
	if file != nil {
		return &keptBlob{ReadCloser: file, size: keptSize, fetch: fetch}
	}
	download := fetch(0)
	if size > 0 {
		b.beginCopy(digest, size)
		return readCloser{io.TeeReader(download, b), download}
	}
	document, _ := io.ReadAll(io.LimitReader(download, maxDocumentBytes)) // the next read repeats an error
	if fmt.Sprintf("sha256:%x", sha256.Sum256(document)) == digest {
		b.beginCopy(digest, int64(len(document)))
		_, _ = b.Write(document)
		b.keepVerified()
	}
	return readCloser{io.MultiReader(bytes.NewReader(document), download), download}
}

// find returns an intact blob with its size, or nil.
func (b *blobs) find(digest string) (*os.File, int64) {
	file, err := b.dir.Open(digest)
	if err != nil {
		return nil, 0
	}
	_ = b.dir.Chtimes(digest, time.Now(), time.Now()) // a failure only hastens the eviction
	sum := sha256.New()
	size, _ := io.Copy(io.MultiWriter(sum, activity{b.meter}), io.NewSectionReader(file, 0, maxBytes))
	if fmt.Sprintf("sha256:%x", sum.Sum(nil)) != digest {
		file.Close()
		return nil, 0
	}
	return file, size
}

func (b *blobs) beginCopy(digest string, size int64) {
	file, err := b.dir.OpenFile(b.partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return
	}
	b.file, b.digest, b.size = file, digest, size
	_ = file.Truncate(size) // Write checks the size
	b.meter.awaitGrant()
}

// Write adds to the copy in progress. It never fails.
func (b *blobs) Write(p []byte) (int, error) {
	if b.file == nil {
		return len(p), nil
	}
	if err := b.extendCopy(p); err != nil {
		b.file.Close()
		b.file = nil
		_ = b.dir.Remove(b.partial)
	}
	return len(p), nil
}

func (b *blobs) extendCopy(p []byte) error {
	if info, err := b.file.Stat(); err != nil || info.Size() != b.size {
		return os.ErrNotExist // it was evicted
	}
	_, err := b.file.Write(p)
	b.unflushed += int64(len(p))
	if err != nil || b.unflushed < pieceBytes {
		return err
	}
	b.unflushed = 0
	return startFlush(b.file)
}

// keepVerified completes the copy in progress, whose digest the caller has verified.
func (b *blobs) keepVerified() {
	if b.file != nil {
		b.file.Close()
		b.file = nil
		_ = b.dir.Rename(b.partial, b.digest)
	}
}

// keptBlob reads a file, and gets the rest from the registry if that is evicted meanwhile.
type keptBlob struct {
	io.ReadCloser
	offset, size int64
	fetch        func(offset int64) io.ReadCloser // nil once it was called
}

func (k *keptBlob) Read(p []byte) (int, error) {
	n, err := k.ReadCloser.Read(p)
	k.offset += int64(n)
	if err == nil || k.offset == k.size || k.fetch == nil {
		return n, err
	}
	k.Close()
	k.ReadCloser, k.fetch = k.fetch(k.offset), nil
	return n, nil
}
