package shm

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Without CAP_SYS_ADMIN, Linux names neither the creator of a file nor the group that pays for its
// pages. But it counts a page that any process maps or locks in the memory.stat of that group. So
// the keeper maps some pages of a file, and checks that a counter of its own group follows exactly.

// chargeCounters are the entries of memory.stat for mapped pages (cgroup 2 and 1) and locked pages.
// If another rank still maps the file, only the count of locked pages changes.
var chargeCounters = []string{"file_mapped", "mapped_file", "unevictable"}

const (
	// statBatch is the number of changed pages for each processor by which memory.stat may lag.
	statBatch = 64
	// chargeProofs is how often in a row a counter must follow, so that chance is no explanation.
	chargeProofs = 3
	// chargeDoubts is the number of disturbed measurements after which a file is left alone.
	chargeDoubts = 10
	// With more than fewCPUs, measuring is too slow to try on a group that shows no shared memory.
	fewCPUs = 16
)

// candidate is an open file, and the range of it that is mapped as a sample.
// Slices hold pointers to it, since the code that sorts whole structs would enlarge the keeper.
type candidate struct {
	unix.Stat_t
	fd             int
	path           string
	offset, length int64
}

// chooseSample sets the range to map, and returns false if the file has no pages. It avoids holes,
// which mapping would fill.
func (f *candidate) chooseSample() bool {
	const blockBytes = 512
	page := int64(os.Getpagesize())
	end := f.Size
	hasHoles := f.Blocks*blockBytes < f.Size // SEEK_HOLE alone would also report the pages of fallocate
	if hasHoles {
		f.offset, _ = unix.Seek(f.fd, 0, unix.SEEK_DATA)
		end, _ = unix.Seek(f.fd, f.offset, unix.SEEK_HOLE)
	}
	pages := (end - f.offset + page - 1) / page
	f.length = min(pages, statBatch) * page
	return f.offset >= 0 && f.length > 0
}

// charged returns the files whose samples the group pays for.
func (s *search) charged(files []*candidate) []*candidate {
	if len(files) == 0 {
		return nil
	}
	if runtime.NumCPU() > fewCPUs && s.counters()["shmem"] == 0 {
		return nil
	}
	// The largest files come first, since time may run out.
	slices.SortFunc(files, func(a, b *candidate) int { return cmp.Compare(b.Blocks, a.Blocks) })
	if !s.budget.lock(int(s.turn.Fd())) {
		return nil
	}
	defer func() { _ = unix.Flock(int(s.turn.Fd()), unix.LOCK_UN) }()
	likely := s.bisect(files, 1, searchTimeout)
	return s.bisect(likely, chargeProofs, proofTimeout)
}

// bisect returns the files for which the needed number of measurements in a row show that the group
// pays. Usually it pays for all files or for none, so they are measured together, and split in
// doubt.
func (s *search) bisect(files []*candidate, needed int, limit time.Duration) []*candidate {
	var proofs, misses, doubts int
	for len(files) > 0 && doubts < chargeDoubts && s.budget.allows(limit) {
		all, none := s.measure(files)
		switch {
		case none:
			// One miss proves nothing: another reader may have used up the changes that force an update.
			proofs = 0
			misses++
			if misses == chargeProofs {
				return nil
			}
		case all:
			misses = 0
			proofs++
			if proofs == needed {
				return files
			}
		case len(files) > 1:
			half := len(files) / 2
			return slices.Concat(s.bisect(files[:half], needed, limit), s.bisect(files[half:], needed, limit))
		default: // other processes map and unmap the libraries that the run has read
			proofs = 0
			doubts++
		}
	}
	return nil
}

// measure reads the counters before, while and after the samples are mapped. all means that a
// counter rose by exactly their size and fell back. none means that no counter moved.
func (s *search) measure(files []*candidate) (all, none bool) {
	total := int64(0)
	for _, f := range files {
		total += f.length
	}
	maxLag := int64((runtime.NumCPU() + 1) * statBatch * os.Getpagesize())
	read := func(mapped []*candidate) map[string]int64 {
		// Enough changes make the kernel update its counters. Mapping and unmapping both count.
		for lag := maxLag; lag > 0; lag -= 2 * total {
			unmap := mapSamples(files)
			unmap()
		}
		unmap := mapSamples(mapped)
		defer unmap()
		return s.counters()
	}
	before, during, after := read(nil), read(files), read(nil)
	follows := func(name string) bool { return during[name] == before[name]+total && after[name] == before[name] }
	moves := func(name string) bool { return during[name] != before[name] || after[name] != before[name] }
	return slices.ContainsFunc(chargeCounters, follows), !slices.ContainsFunc(chargeCounters, moves)
}

func mapSamples(files []*candidate) (unmap func()) {
	var samples [][]byte
	for _, f := range files {
		b, err := unix.Mmap(f.fd, f.offset, int(f.length), unix.PROT_READ, unix.MAP_SHARED|unix.MAP_POPULATE)
		if err == nil {
			_ = unix.Mlock(b) // RLIMIT_MEMLOCK may forbid it
			samples = append(samples, b)
		}
	}
	return func() {
		for _, b := range samples {
			_ = unix.Munlock(b)
			_ = unix.Madvise(b, unix.MADV_WILLNEED) // else the kernel postpones the unlocking
			_ = unix.Munmap(b)
		}
	}
}

// counters reads the memory.stat of the group.
func (s *search) counters() map[string]int64 {
	var text bytes.Buffer
	text.Grow(8 << 10) // one read, and so one moment
	_, _ = text.ReadFrom(io.NewSectionReader(s.stat, 0, 1<<20))
	counters := map[string]int64{}
	for line := range strings.Lines(text.String()) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		counters[name], _ = strconv.ParseInt(value, 10, 64)
	}
	return counters
}
