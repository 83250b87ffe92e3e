package images

import (
	"os"
	"slices"
	"syscall"

	"muster/transport/image"
)

// Package puller keeps what it downloads, so that the next tag of an image costs only the layers
// that have changed. Each owner has a directory of such blobs, so a digest gives no access to
// another's.
//
// Blobs get only the room that images leave: all of them go before any image does, even one that a
// pull reads or writes. So they never decide whether an image fits.

const (
	blobsDir   = "blobs"
	blockBytes = 4096
)

// blobDirOf returns puller.Request.BlobDir. It is empty after an error, since a pull needs none.
func (l *Local) blobDirOf(source Source) string {
	if image.IsPath(source.Image.GetName()) {
		return ""
	}
	dir := l.path(blobsDir, Source{Owner: source.Owner, User: source.User}.CacheKey())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return ""
	}
	if err := os.Chmod(dir, 0o777); err != nil {
		return ""
	}
	return dir
}

// trimBlobs evicts the blobs for which there is no room. One that would not even fit alone goes
// first, or it would take all others with it. l.space.mu must be held.
func (l *Local) trimBlobs() {
	blobs := l.listBlobs()
	short, _ := l.shortageWith(slices.Concat(blobs, l.listCache()))
	withoutBlobs := short
	for _, blob := range blobs {
		withoutBlobs.free(blob.size)
	}
	var tooLarge, others []cached
	for _, blob := range blobs {
		alone := withoutBlobs
		alone.add(blob.size)
		if alone.exists() {
			tooLarge = append(tooLarge, blob)
		} else {
			others = append(others, blob)
		}
	}
	for _, blob := range slices.Concat(tooLarge, others) {
		if short.exists() {
			evictBlob(blob.path)
			short.free(blob.size)
		}
	}
}

// evictBlob deletes a blob, and empties it, which frees its room even while a pull has it open. A
// puller has made the file, so a link must not lead the agent to another.
func evictBlob(path string) {
	file, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	_ = os.Remove(path)
	if err != nil {
		return
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Sys().(*syscall.Stat_t).Nlink == 0 {
		_ = file.Truncate(0)
	}
}
