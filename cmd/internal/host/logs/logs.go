package logs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/atomicfile"
	musterv1 "muster/proto/muster/v1"
)

// followInterval is the interval at which Copy checks a log for new output.
const followInterval = 100 * time.Millisecond

// Store has the output of ranks that ran on this machine: one file for each attempt of a rank,
// named DIR/WORLD/GENERATION.CLUSTER/RANK.log. The files of earlier attempts are RANK.1.log,
// RANK.2.log and so on. That number is the serial of the run: beside 0.1.log and 0.2.log, the run
// in 0.log has the serial 3. Store implements Output.
type Store struct {
	Dir string
	// MaxBytes bounds all logs in Dir; 0 = see defaultBound.
	MaxBytes int64

	private bool // Dir is in the state directory, so it has no files of others
}

const (
	// latestFile names the directory of the world's generation that ran last. The first run of a world
	// does not write it.
	latestFile = "latest"
	// endedFile is in the directory of a generation that has ended here.
	endedFile = "ended"
	// runsSuffix replaces ".log" in the name of a file whose size is the highest serial of a deleted
	// run. The file is sparse, so a full disk accepts it.
	runsSuffix = ".runs"
)

// maxLatestBytes bounds a read of latestFile.
const maxLatestBytes = 64

// createOnce opens a new file. O_NONBLOCK spares package os four system calls.
const createOnce = os.O_WRONLY | os.O_CREATE | os.O_EXCL | syscall.O_NONBLOCK

// Open returns the log path for a rank that is about to start, and sets its previous log aside.
func (l Store) Open(order *musterv1.SpawnOrder) (string, *keeper.Files, error) {
	world := filepath.Join(l.Dir, order.GetProc().GetWorld())
	generation := fmt.Sprintf("%d.%s", order.GetGeneration(), order.GetClusterId())
	path := l.Path(order.GetProc().GetWorld(), generation, order.GetProc().GetRank())
	dir := filepath.Dir(path)
	isFirstRun := os.Mkdir(world, 0o750) == nil && os.Mkdir(dir, 0o750) == nil
	if isFirstRun { // there are no earlier logs
		writeCreated(dir, OriginOf(order))
		return path, nil, nil
	}
	if err := l.checkName(order.GetProc().GetWorld()); err != nil {
		return "", nil, err
	}
	err := os.MkdirAll(dir, 0o750)
	latest, _ := os.ReadFile(filepath.Join(world, latestFile))
	if err == nil && string(latest) != generation {
		err = atomicfile.WriteUnsynced(filepath.Join(world, latestFile), []byte(generation))
	}
	if err == nil {
		_ = os.Remove(filepath.Join(dir, endedFile))
		noteCreated(dir, OriginOf(order))
		err = setAside(path)
	}
	if err != nil {
		return "", nil, fmt.Errorf("its log: %w", err)
	}
	return path, nil, nil
}

// ErrNameTaken means that another user owns the directory for a world's logs. It is the trouble of
// that world, and not of its host.
var ErrNameTaken = errors.New("belongs to another user; give the job another name, or the host a --log-dir that only root can change")

// checkName returns ErrNameTaken if the agent is root, and a user has created the entry of a world.
// That can happen in a Dir such as /tmp.
func (l Store) checkName(world string) error {
	const writableByOthers = 0o022
	var top, entry unix.Stat_t
	if os.Geteuid() != 0 || unix.Stat(l.Dir, &top) != nil || top.Mode&writableByOthers == 0 {
		return nil
	}
	path := filepath.Join(l.Dir, world)
	err := unix.Lstat(path, &entry)
	squashed := entry.Uid == machine.NobodyID && entry.Mode&unix.S_IFMT == unix.S_IFDIR // NFS may map root to nobody
	isForeign := err == nil && entry.Uid != 0 && entry.Uid != top.Uid && !squashed
	if err == unix.EACCES || isForeign {
		return fmt.Errorf("its log: %s %w", path, ErrNameTaken)
	}
	return nil
}

// Started implements Output.
func (Store) Started(uint32) {}

// OpenLog sets the previous log of a rank aside, and opens dir/RANK.log for a new run.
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
	_ = os.Rename(seriesOf(path), seriesOf(earlier)) // a short run has none
	for _, part := range []func(string) string{keeper.FirstLog, keeper.RotatedLog} {
		if err := renameWithTimes(part(path), part(earlier)); err != nil {
			return err
		}
	}
	return renameWithTimes(path, earlier)
}

// renameWithTimes renames a file of a log, and the file with its marks. Either may be missing.
func renameWithTimes(from, to string) error {
	err := os.Rename(from, to)
	if err == nil {
		err = os.Rename(keeper.TimesOf(from), keeper.TimesOf(to))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// earlierLog returns the name that the log of a run gets when the next run starts.
func earlierLog(path string, serial uint32) string {
	return fmt.Sprintf("%s.%d.log", strings.TrimSuffix(path, ".log"), serial)
}

// serialOf returns the serial of the latest run of a rank on this machine, counting from 1. Each
// restart calls it, so it finds the last past serial by doubling and then bisecting. The search
// always starts at 1, so a missing file that it has once skipped is never probed later.
func serialOf(path string) uint32 {
	deleted := deletedRuns(path)
	isPast := func(serial uint32) bool {
		if serial <= deleted {
			return true
		}
		_, err := os.Stat(earlierLog(path, serial))
		return err == nil
	}
	var past uint32
	for next := uint32(1); next != 0 && isPast(next); next *= 2 { // next overflows to 0
		past = next
	}
	for step := past / 2; step > 0; step /= 2 {
		if isPast(past + step) {
			past += step
		}
	}
	return past + 1
}

func runsFile(path string) string { return strings.TrimSuffix(path, ".log") + runsSuffix }

// deletedRuns returns the highest serial of the deleted runs of a rank; 0 if there is none.
func deletedRuns(path string) uint32 {
	info, err := os.Lstat(runsFile(path))
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	return uint32(min(info.Size(), math.MaxInt32))
}

// noteDeleted records the serial of a deleted run, so that no later run reuses it. Otherwise a
// query for the deleted run would return the later run's output.
func noteDeleted(path string, serial uint32) error {
	if serial <= deletedRuns(path) {
		return nil
	}
	f, err := os.OpenFile(runsFile(path), os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o640)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(serial)), f.Close())
}

// LastLines are the last lines of a rank that has ended.
func (l Store) LastLines(order *musterv1.SpawnOrder) string {
	return lastLinesOf(filepath.Join(l.Dir, DirOf(order), logName(order.GetProc().GetRank())))
}

// Close marks the logs of a world as complete.
func (l Store) Close(world string) {
	if l.checkName(world) != nil {
		return
	}
	generation, err := l.Latest(world, 0)
	if err != nil {
		return
	}
	if f, err := os.OpenFile(filepath.Join(l.Dir, world, generation, endedFile), createOnce, 0o600); err == nil {
		_ = f.Close()
	}
}

// UntilClosed returns a context that ends when the logs of a generation are complete.
func (l Store) UntilClosed(ctx context.Context, world, generation string) context.Context {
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

// Latest returns the directory name of the world's generation that ran here last. If number is not
// 0, only generations with that number count.
func (l Store) Latest(world string, number uint64) (generation string, err error) {
	latest, err := os.ReadFile(filepath.Join(l.Dir, world, latestFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("logs: %w", err)
	}
	if err == nil && (number == 0 || strings.HasPrefix(string(latest), fmt.Sprintf("%d.", number))) {
		return string(latest), nil
	}
	entries, _ := os.ReadDir(filepath.Join(l.Dir, world)) // latestFile may be missing
	highest := uint64(0)
	for _, e := range entries {
		digits, _, dotted := strings.Cut(e.Name(), ".")
		n, err := strconv.ParseUint(digits, 10, 64)
		isGeneration := err == nil && dotted && e.IsDir()
		isNewest := number == 0 && n >= highest
		if isGeneration && (n == number || isNewest) {
			generation, highest = e.Name(), n
		}
	}
	if generation == "" {
		return "", fmt.Errorf("no logs of job %s in %s: omit --state-dir and --log-dir to read them through the cluster", world, l.Dir)
	}
	return generation, nil
}

// Ranks returns the ranks of a world's generation that have logs here, ascending.
func (l Store) Ranks(world, generation string) ([]uint32, error) {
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
func (l Store) Path(world, generation string, rank uint32) string {
	return filepath.Join(l.Dir, world, generation, logName(rank))
}

func logName(rank uint32) string { return strconv.FormatUint(uint64(rank), 10) + ".log" }

// DirOf returns the directory of an order's generation below Store.Dir.
func DirOf(order *musterv1.SpawnOrder) string {
	return filepath.Join(order.GetProc().GetWorld(), fmt.Sprintf("%d.%s", order.GetGeneration(), order.GetClusterId()))
}
