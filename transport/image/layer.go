package image

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// maxZstdWindow is the most that the zstd command accepts by default.
const maxZstdWindow = 128 << 20

// Layer is a tar archive of changes to the layers below it.
type Layer struct {
	// Size is the number of stored bytes, as the image declares it.
	Size int64

	open          func() (io.ReadCloser, error)
	digest        v1.Hash
	isDigestOfTar bool // and not of the stored bytes
}

// Copy writes the uncompressed archive to tar, and the stored bytes to progress. It verifies the
// digest at the end, so the caller must discard its work after an error.
func (l Layer) Copy(tar, progress io.Writer) error {
	stored, err := l.open()
	if err != nil {
		return err
	}
	defer stored.Close()
	sum := sha256.New()
	if l.isDigestOfTar {
		tar = io.MultiWriter(tar, sum)
	} else {
		progress = io.MultiWriter(progress, sum)
	}
	err = decompress(tar, io.TeeReader(io.LimitReader(stored, l.Size), progress))
	switch {
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return fmt.Errorf("its zstd window exceeds %d MiB; compress it without --long", maxZstdWindow>>20)
	case err != nil:
		return damaged(err)
	case hex.EncodeToString(sum.Sum(nil)) != l.digest.Hex:
		return damaged(wrongDigest(l.digest))
	}
	return nil
}

func wrongDigest(digest v1.Hash) error {
	return fmt.Errorf("the content does not match the digest %s", digest)
}

// decompress recognises the format by its first bytes, since media types are often wrong.
func decompress(out io.Writer, stored io.Reader) error {
	in := bufio.NewReaderSize(stored, 256<<10)
	magic, err := in.Peek(4)
	if err != nil && err != io.EOF {
		return err
	}
	var plain io.Reader = in
	switch {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		plain, err = gzip.NewReader(in)
		if err != nil {
			return err
		}
	case string(magic) == "\x28\xb5\x2f\xfd":
		// With little memory, the decoder would move its whole window after each megabyte.
		decoder, err := zstd.NewReader(in,
			zstd.WithDecoderLowmem(false), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxZstdWindow))
		if err != nil {
			return err
		}
		defer decoder.Close()
		plain = decoder
	}
	_, err = io.Copy(out, plain)
	return err
}
