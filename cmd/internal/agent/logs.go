package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/atomicfile"
	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
)

// followInterval is the interval at which Copy checks a log for new output.
const followInterval = 100 * time.Millisecond

// Logs are the output of ranks that ran on this machine: one file for each attempt of a rank, named
// DIR/WORLD/GENERATION.CLUSTER/RANK.log. The files of earlier attempts are RANK.1.log, RANK.2.log
// and so on. Logs implements Output.
type Logs struct {
	Dir string
}

const (
	// latestFile names the directory of the world's generation that ran last.
	latestFile = "latest"
	// endedFile is in the directory of a generation that has ended here.
	endedFile = "ended"
)

// Open returns the file for a rank that is about to start.
func (l Logs) Open(order *musterv1.SpawnOrder) (string, *keeper.Files, error) {
	world := filepath.Join(l.Dir, order.GetProc().GetWorld())
	generation := fmt.Sprintf("%d.%s", order.GetGeneration(), order.GetClusterId())
	path := l.Path(order.GetProc().GetWorld(), generation, order.GetProc().GetRank())
	err := os.MkdirAll(filepath.Dir(path), 0o750)
	if latest, _ := os.ReadFile(filepath.Join(world, latestFile)); err == nil && string(latest) != generation {
		err = atomicfile.WriteUnsynced(filepath.Join(world, latestFile), []byte(generation))
	}
	if err == nil {
		_ = os.Remove(filepath.Join(filepath.Dir(path), endedFile))
		err = setAside(path)
	}
	if err != nil {
		return "", nil, fmt.Errorf("its log: %w", err)
	}
	return path, nil, nil
}

// Started implements Output.
func (Logs) Started(uint32) {}

// OpenLog opens DIR/RANK.log for a new run, like a log that Open returns. See keeper.OpenLog.
func OpenLog(dir string, rank uint32, limit int64) (io.WriteCloser, error) {
	path := filepath.Join(dir, logName(rank))
	if err := setAside(path); err != nil {
		return nil, err
	}
	return keeper.OpenLog(path, limit)
}

// setAside renames the log of an earlier attempt.
func setAside(path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	earlier := earlierLog(path, serialOf(path))
	for _, names := range [][2]string{{keeper.RotatedLog(path), keeper.RotatedLog(earlier)}, {path, earlier}} {
		err := os.Rename(names[0], names[1])
		if err == nil {
			err = os.Rename(keeper.TimesOf(names[0]), keeper.TimesOf(names[1]))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// earlierLog returns the name that the log of a run gets when the next run starts.
func earlierLog(path string, serial uint32) string {
	return fmt.Sprintf("%s.%d.log", strings.TrimSuffix(path, ".log"), serial)
}

// serialOf returns the number of the latest run of a rank on this machine, from 1.
func serialOf(path string) uint32 {
	for serial := uint32(1); ; serial++ {
		if _, err := os.Stat(earlierLog(path, serial)); err != nil {
			return serial
		}
	}
}

// LastLines are the last lines of a rank that has ended.
func (l Logs) LastLines(order *musterv1.SpawnOrder) string {
	generation := fmt.Sprintf("%d.%s", order.GetGeneration(), order.GetClusterId())
	return lastLinesOf(l.Path(order.GetProc().GetWorld(), generation, order.GetProc().GetRank()))
}

// Close marks the logs of a world as complete.
func (l Logs) Close(world string) {
	if generation, err := l.Latest(world, 0); err == nil {
		_ = atomicfile.WriteUnsynced(filepath.Join(l.Dir, world, generation, endedFile), nil)
	}
}

// UntilClosed returns a context that ends when the logs of a generation are complete.
func (l Logs) UntilClosed(ctx context.Context, world, generation string) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for ctx.Err() == nil {
			if _, err := os.Stat(filepath.Join(l.Dir, world, generation, endedFile)); err == nil {
				return
			}
			time.Sleep(followInterval)
		}
	}()
	return ctx
}

// Latest is the generation of a world that ran here last, or the newest with a number.
func (l Logs) Latest(world string, number uint64) (generation string, err error) {
	latest, err := os.ReadFile(filepath.Join(l.Dir, world, latestFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("logs: %w", err)
	}
	if err == nil && (number == 0 || strings.HasPrefix(string(latest), fmt.Sprintf("%d.", number))) {
		return string(latest), nil
	}
	found, err := filepath.Glob(filepath.Join(l.Dir, world, fmt.Sprintf("%d.*", number)))
	if err != nil || len(found) == 0 {
		return "", fmt.Errorf("no logs of world %s in %s: omit --state-dir and --log-dir to read them through the cluster", world, l.Dir)
	}
	return filepath.Base(found[len(found)-1]), nil
}

// Ranks are those of a world's generation that have logs here, ascending.
func (l Logs) Ranks(world, generation string) ([]uint32, error) {
	entries, err := os.ReadDir(filepath.Join(l.Dir, world, generation))
	if err != nil {
		return nil, fmt.Errorf("logs: %w", err)
	}
	var ranks []uint32
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), ".log")
		if n, err := strconv.ParseUint(name, 10, 32); err == nil && ok {
			ranks = append(ranks, uint32(n))
		}
	}
	slices.Sort(ranks)
	return ranks, nil
}

// Path is where the log of a rank is, or would be.
func (l Logs) Path(world, generation string, rank uint32) string {
	return filepath.Join(l.Dir, world, generation, logName(rank))
}

func logName(rank uint32) string { return strconv.FormatUint(uint64(rank), 10) + ".log" }

// Copy writes the last lines of a log (all for a negative number), also those in the file that was
// rotated last. With follow it goes on with what is added until ctx ends, also when the file is
// emptied, rotated, or not there yet.
func Copy(ctx context.Context, out io.Writer, path string, last int, follow bool) error {
	t := &tail{path: path, out: out}
	defer t.close()
	if err := t.open(last); err != nil && (!follow || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("log: %w", err)
	}
	for {
		ended := !follow || ctx.Err() != nil // before the read, which then has all output
		if err := t.copy(); err != nil {
			return fmt.Errorf("log: %w", err)
		}
		if ended {
			return nil
		}
		select {
		case <-ctx.Done(): // once more, for what was written before the end
		case <-time.After(followInterval):
		}
	}
}

// tail reads a growing file.
type tail struct {
	path string
	file *os.File
	out  io.Writer
}

func (t *tail) open(last int) error {
	f, err := os.Open(t.path)
	if err != nil {
		return err
	}
	t.file = f
	found := 0
	if last >= 0 {
		if found, err = seekLines(f, last); err != nil || found == last {
			return err
		}
		last -= found
	}
	return t.copyRotated(last)
}

// copyRotated writes the last lines of the file that was full before this one.
func (t *tail) copyRotated(last int) error {
	older, err := os.Open(keeper.RotatedLog(t.path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer older.Close()
	if now, err := os.Stat(t.path); err != nil || !isSameFile(now, t.file) {
		return err // rotated meanwhile: what is older has gone
	}
	if last >= 0 {
		if _, err := seekLines(older, last); err != nil {
			return err
		}
	}
	_, err = io.Copy(t.out, older)
	return err
}

func isSameFile(info fs.FileInfo, f *os.File) bool {
	ours, err := f.Stat()
	return err == nil && os.SameFile(info, ours)
}

// copy writes what was added. A file that is shorter than what was read was emptied; one that has
// another identity than the path's was rotated.
func (t *tail) copy() error {
	for {
		if t.file == nil {
			f, err := os.Open(t.path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil {
				return err
			}
			t.file = f
		}
		at, err := t.file.Seek(0, io.SeekCurrent)
		if err != nil {
			return err
		}
		ours, err := t.file.Stat()
		if err != nil {
			return err
		}
		if ours.Size() < at {
			if _, err := t.file.Seek(0, io.SeekStart); err != nil {
				return err
			}
		}
		if _, err := io.Copy(t.out, t.file); err != nil {
			return err
		}
		if now, err := os.Stat(t.path); err != nil || os.SameFile(now, ours) {
			return nil
		}
		if _, err := io.Copy(t.out, t.file); err != nil { // what was added before the rotation
			return err
		}
		t.close()
		t.file = nil
	}
}

func (t *tail) close() {
	if t.file != nil {
		_ = t.file.Close()
	}
}

// seekLines sets the offset of f to the start of its last lines, and returns how many there are.
func seekLines(f interface {
	io.Seeker
	io.ReaderAt
}, last int) (found int, err error) {
	const block = 64 << 10
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil || last == 0 || size == 0 {
		return 0, err
	}
	buf := make([]byte, block)
	for end := size; end > 0; {
		start := max(0, end-block)
		n, err := f.ReadAt(buf[:end-start], start)
		if err != nil && err != io.EOF {
			return 0, err
		}
		for i := n - 1; i >= 0; i-- {
			if buf[i] != '\n' || start+int64(i) == size-1 {
				continue // the end of the last line
			}
			if found++; found == last {
				_, err = f.Seek(start+int64(i)+1, io.SeekStart)
				return found, err
			}
		}
		end = start
	}
	_, err = f.Seek(0, io.SeekStart)
	return found + 1, err
}
