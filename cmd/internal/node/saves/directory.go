package saves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"muster/cmd/internal/node/paced"
	"muster/cmd/internal/sys/atomicfile"
	"muster/fsm"
)

const (
	timeLayout = "20060102T150405Z"
	// abandonedAfter is the age at which a partial file is deleted. Until then, another node that
	// shares the directory may still be writing the file.
	abandonedAfter = 10 * time.Minute
)

// fileName matches the name of a save. Its groups are the time, the cluster and the state's number.
var fileName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^muster-(\d{8}T\d{6}Z)-(\w+)-(\d+)\.state$`) })

// directory has the saves of one cluster. It leaves other files alone, so a new cluster never
// deletes the saves of the one that it replaces.
type directory struct{ path, cluster string }

type file struct {
	path   string
	time   time.Time
	number uint64
}

// list returns the saves, newest first. The state's number decides, since clocks may be wrong.
func (d directory) list() (files []file, err error) {
	entries, err := os.ReadDir(d.path)
	for _, e := range entries {
		m := fileName().FindStringSubmatch(e.Name())
		if m == nil || m[2] != d.cluster {
			continue
		}
		at, badTime := time.Parse(timeLayout, m[1])
		number, badNumber := strconv.ParseUint(m[3], 10, 64)
		if badTime == nil && badNumber == nil {
			files = append(files, file{filepath.Join(d.path, e.Name()), at, number})
		}
	}
	slices.SortFunc(files, func(a, b file) int { return cmp.Or(cmp.Compare(b.number, a.number), b.time.Compare(a.time)) })
	return files, err
}

// write saves a state. The file gets its name when it is complete and on the disk.
func (d directory) write(ctx context.Context, state *fsm.Frozen, at time.Time) (path string, size int64, err error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return "", 0, err
	}
	partial := ".muster-" + d.cluster + "-*.tmp"
	d.removeAbandoned(partial)
	f, err := atomicfile.Create(d.path, partial)
	if err != nil {
		return "", 0, err
	}
	defer f.Discard()
	size, err = state.WriteTo(&pacedFile{ctx: ctx, file: f, began: time.Now()})
	if err != nil {
		return "", 0, err
	}
	path = filepath.Join(d.path, fmt.Sprintf("muster-%s-%s-%d.state", at.UTC().Format(timeLayout), d.cluster, state.Number()))
	if err := f.Commit(path); err != nil {
		return "", 0, err
	}
	return path, size, nil
}

// removeAbandoned deletes old partial files left by crashes. After an error, the next save retries.
func (d directory) removeAbandoned(pattern string) {
	names, _ := fs.Glob(os.DirFS(d.path), pattern)
	for _, name := range names {
		path := filepath.Join(d.path, name)
		if info, err := os.Stat(path); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(path)
		}
	}
}

// prune keeps the file at the path written and the newest keep-1 other saves, and deletes the rest.
// It does not keep the file at the path replaced, which may be empty.
func (d directory) prune(ctx context.Context, keep int, written, replaced string) error {
	files, err := d.list()
	files = slices.DeleteFunc(files, func(f file) bool { return f.path == written || f.path == replaced })
	surplus := files[min(keep-1, len(files)):]
	if replaced != "" {
		surplus = append(surplus, file{path: replaced})
	}
	for _, f := range surplus {
		if failed := paced.Remove(ctx, f.path); !errors.Is(failed, fs.ErrNotExist) {
			err = cmp.Or(err, failed)
		}
	}
	return err
}

// pacedFile syncs after each piece, and then sleeps for as long as the piece took. That leaves the
// disk and the processor to the Raft log at least half of the time.
type pacedFile struct {
	ctx  context.Context
	file interface {
		io.Writer
		Sync() error
	}
	unsynced int
	began    time.Time // of the current piece
}

func (p *pacedFile) Write(b []byte) (int, error) {
	n, err := p.file.Write(b)
	p.unsynced += n
	if err != nil || p.unsynced < paced.PieceBytes {
		return n, err
	}
	err = p.file.Sync()
	if err == nil {
		err = sleep(p.ctx, time.Since(p.began))
	}
	p.unsynced = 0
	p.began = time.Now()
	return n, err
}
