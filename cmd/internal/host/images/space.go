package images

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/host/machine"
)

// The size of an image is known only as it is unpacked, so a pull asks for room step by step. A
// step must keep the cache within its bound, and leave a reserve on the disk for the other jobs. To
// make room, blobs and then images that no container uses are evicted, the least recently used
// first. Nothing is evicted for a step that would not fit anyway. crowding.go has the rest.

// The reserve is a tenth of the file system, and at most this.
const maxReserveBytes, maxReserveFiles = 2 << 30, 100_000

// unlimited leaves room for sums.
const unlimited = math.MaxInt64 / 2

// space has the room that the pulls of this process were granted.
type space struct {
	mu      sync.Mutex
	granted map[string]grant // by entry of the cache
}

// grant is the room of one pull. Its last step may not be written yet.
type grant struct {
	total, step machine.Space
	meter       *meter
	remaining   float64 // the share of the image left to unpack when the last step was granted
}

// unwrittenBytes estimates the rest of the last step. For a squashfs, one step is the whole image.
func (g grant) unwrittenBytes() int64 {
	return int64(float64(g.step.Bytes) * min(g.meter.remaining()/g.remaining, 1))
}

// release ends the grant of the try with a meter. The next try may already have its own.
func (s *space) release(dir string, m *meter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.granted[dir].meter == m {
		delete(s.granted, dir)
	}
}

// cached is a whole image, or a blob.
type cached struct {
	path  string
	size  machine.Space
	used  time.Time
	inUse bool

	isBlob         bool
	unwrittenBytes int64 // of a blob that still arrives
}

func byUse(a, b cached) int { return a.used.Compare(b.used) }

// shortage is what must be evicted. No field is positive if a step fits.
type shortage struct{ cacheBytes, diskBytes, diskFiles int64 }

func (s shortage) exists() bool { return s.cacheBytes > 0 || s.isOfDisk() }

func (s shortage) isOfDisk() bool { return max(s.diskBytes, s.diskFiles) > 0 }

func (s *shortage) add(size machine.Space) {
	s.cacheBytes += size.Bytes
	s.diskBytes += size.Bytes
	s.diskFiles += size.Files
}

func (s *shortage) free(size machine.Space) {
	s.add(machine.Space{Bytes: -size.Bytes, Files: -size.Files})
}

// reserve lets the pull into dir grow to total, evicting images if needed. It fails without room.
// The images with the cache keys in uncounted may exceed the bound while they are in use.
func (l *Local) reserve(dir string, total machine.Space, m *meter, uncounted ...string) error {
	l.space.mu.Lock()
	defer l.space.mu.Unlock()
	if l.space.granted == nil {
		l.space.granted = map[string]grant{}
	}
	before := l.space.granted[dir]
	if before.meter != m {
		before = grant{meter: m, remaining: 1}
	}
	total = machine.Space{Bytes: max(total.Bytes, before.total.Bytes), Files: max(total.Files, before.total.Files)}
	if total == before.total {
		l.trimBlobs()
		return nil
	}
	step := machine.Space{Bytes: total.Bytes - before.total.Bytes, Files: total.Files - before.total.Files}
	l.space.granted[dir] = grant{total: total, step: step, meter: m, remaining: m.remaining()}

	images := slices.Concat(l.listBlobs(), l.listCache())
	short, bound := l.shortageWith(images)
	var victims []cached
	var allowance int64
	for _, image := range images {
		if short.exists() && !image.inUse {
			victims = append(victims, image)
			short.free(image.size)
		}
		if image.inUse && slices.Contains(uncounted, filepath.Base(image.path)) {
			allowance += image.size.Bytes
		}
	}
	if short.cacheBytes > allowance || short.isOfDisk() {
		err := l.refusal(dir, short, bound, images)
		l.space.granted[dir] = before // so that the refused step holds up no other pull
		return err
	}
	for _, victim := range victims {
		if victim.isBlob {
			evictBlob(victim.path)
		} else {
			evict(victim.path)
		}
	}
	return nil
}

// refusal returns why the pull into dir gets no room. short is what remains after all possible
// evictions. l.space.mu must be held.
func (l *Local) refusal(dir string, short shortage, bound int64, images []cached) error {
	inUse := map[string]machine.Space{}
	for _, image := range images {
		if image.inUse {
			inUse[filepath.Base(image.path)] = image.size
			short.free(image.size)
		}
	}
	for other, g := range l.space.granted {
		if other != dir {
			short.free(g.total)
			// Its last step may be written, and so have counted twice. In doubt, the pull waits.
			short.diskBytes -= g.unwrittenBytes()
			short.diskFiles -= g.step.Files
		}
	}
	switch {
	case short.cacheBytes > 0:
		return fmt.Errorf("it does not fit into the host's cache of %d MiB; "+
			"use a smaller image, or raise the host's --image-cache", bound>>20)
	case short.isOfDisk():
		return fmt.Errorf("the disk of %s is too full for it; free space there, or give the host another --image-dir", l.Dir)
	}
	return &crowdedError{needs: l.space.granted[dir].total, alone: short, inUse: inUse}
}

// shortageWith compares the images and all grants with the limits. l.space.mu must be held.
func (l *Local) shortageWith(images []cached) (short shortage, bound int64) {
	free, disk := machine.SpaceOf(l.Dir)
	bound = cmp.Or(int64(l.Bound), disk.Bytes/2, unlimited) // no bound if both sizes are 0
	short = shortage{
		cacheBytes: -bound,
		diskBytes:  min(disk.Bytes/10, maxReserveBytes) - free.Bytes,
		diskFiles:  min(disk.Files/10, maxReserveFiles) - free.Files,
	}
	for _, image := range images {
		short.cacheBytes += image.size.Bytes
		short.diskBytes += image.unwrittenBytes
	}
	for _, g := range l.space.granted {
		short.cacheBytes += g.total.Bytes
		short.diskBytes += g.unwrittenBytes()
		short.diskFiles += g.step.Files
	}
	// Some file systems do not report their size, and Btrfs has no limit on files.
	if disk.Bytes == 0 {
		short.diskBytes = -unlimited
	}
	if disk.Files == 0 {
		short.diskFiles = -unlimited
	}
	return short, bound
}

// listCache returns the whole images that no grant counts, the least recently used first.
func (l *Local) listCache() (images []cached) {
	entries, _ := os.ReadDir(l.path(cacheDir))
	for _, entry := range entries {
		dir := l.path(cacheDir, entry.Name())
		note, isWhole := readNote(dir)
		info, err := os.Stat(filepath.Join(dir, noteFile))
		_, isGranted := l.space.granted[dir]
		if !isWhole || err != nil || isGranted {
			continue
		}
		unused, err := lockUnused(dir)
		if err == nil {
			unlock(unused)
		}
		size := machine.Space{Bytes: int64(note.Bytes), Files: int64(note.Files)}
		images = append(images, cached{path: dir, size: size, used: info.ModTime(), inUse: err != nil})
	}
	slices.SortFunc(images, byUse)
	return images
}

// listBlobs returns the blobs of all owners, the least recently used first.
func (l *Local) listBlobs() (blobs []cached) {
	owners, _ := os.ReadDir(l.path(blobsDir))
	for _, owner := range owners {
		dir := l.path(blobsDir, owner.Name())
		entries, _ := os.ReadDir(dir)
		for _, entry := range entries {
			info, err := entry.Info()
			if err != nil || !info.Mode().IsRegular() {
				continue
			}
			const statBlockBytes = 512
			bytes := (info.Size() + blockBytes - 1) / blockBytes * blockBytes
			written := info.Sys().(*syscall.Stat_t).Blocks * statBlockBytes
			blobs = append(blobs, cached{
				path: filepath.Join(dir, entry.Name()), size: machine.Space{Bytes: bytes, Files: 1},
				used: info.ModTime(), isBlob: true, unwrittenBytes: max(bytes-written, 0),
			})
		}
	}
	slices.SortFunc(blobs, byUse)
	return blobs
}
