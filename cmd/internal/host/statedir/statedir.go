package statedir

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/smallfile"
)

// Dir is the state directory, which an agent keeps for its successor. One agent at a time holds it.
type Dir struct {
	path string // empty = nothing is kept, and no agent follows
	lock *os.File
	key  string

	machine  machine.Machine
	removals sync.Map // by path, a channel that is closed when a call of Aside has finished

	mu     sync.Mutex
	temp   *os.File // a locked directory for the progress of ranks, if there is no path
	spares []string // directories below spareDir
	used   []string // directories below spareDir of ended runs
}

// None is the state of an agent that no other one follows. It needs no disk.
func None() *Dir { return &Dir{key: randomHex(16), machine: machine.Local()} }

// Open takes the directory, and makes it if it does not exist. A second agent is refused.
func Open(path string) (*Dir, error) {
	if err := os.MkdirAll(filepath.Join(path, "ranks"), 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w: give one that can be written with --state-dir", err)
	}
	lockPath := filepath.Join(path, "lock")
	lock, err := lockFile(lockPath)
	if err != nil {
		holder, _ := os.ReadFile(lockPath)
		return nil, fmt.Errorf("another agent (pid %s) uses %s; give each agent of a machine its own --state-dir", bytes.TrimSpace(holder), path)
	}
	_ = lock.Truncate(0)
	_, _ = lock.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	d := &Dir{path: path, lock: lock, machine: machine.Local()}
	d.key, err = d.readOrCreateKey()
	if err != nil {
		_ = lock.Close()
		return nil, err
	}
	d.removeOldSpares()
	return d, nil
}

// On opens a state directory on another Machine. It takes no lock, so agents must not share a path.
func On(m machine.Machine, path string) (*Dir, error) {
	d := &Dir{path: path, machine: m}
	err := m.MkdirAll(filepath.Join(path, "ranks"))
	if err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	d.key, err = d.readOrCreateKey()
	if err != nil {
		return nil, err
	}
	d.removeOldSpares()
	return d, nil
}

// Path returns the path of the directory. It is empty if nothing is kept, and no agent follows.
func (d *Dir) Path() string { return d.path }

// Machine returns the machine that has the directory.
func (d *Dir) Machine() machine.Machine { return d.machine }

// Close lets another agent have the directory.
func (d *Dir) Close() error {
	d.AwaitRemovals()
	if d.lock == nil {
		return nil
	}
	return d.lock.Close()
}

// WasEmptied reports whether the directory has lost its key, so that no later agent can take over
// from this one.
func (d *Dir) WasEmptied() bool {
	key, err := d.machine.ReadFile(filepath.Join(d.path, "key"))
	hasOtherKey := err == nil && string(bytes.TrimSpace(key)) != d.key
	return errors.Is(err, fs.ErrNotExist) || hasOtherKey
}

// HasRanks reports whether an earlier agent has left ranks.
func (d *Dir) HasRanks() bool {
	orders, _ := d.Orders()
	return len(orders) > 0
}

// Key proves to the cluster that the agent is the same one as before.
func (d *Dir) Key() string { return d.key }

func (d *Dir) readOrCreateKey() (string, error) {
	path := filepath.Join(d.path, "key")
	text, err := d.machine.ReadFile(path)
	if errors.Is(err, smallfile.ErrTooLarge) {
		return "", fmt.Errorf("state directory: %w", err)
	}
	key, err := smallfile.Text(string(text))
	if err != nil { // no join could send it
		return "", fmt.Errorf("cannot read the agent's key: %s is damaged; delete it, and the agent joins as a new one", path)
	}
	key = strings.TrimSpace(key)
	if key != "" {
		return key, nil
	}
	key = randomHex(16)
	if err := d.machine.WriteFile(path, []byte(key+"\n"), machine.Durable); err != nil {
		return "", fmt.Errorf("state directory: store the agent's key: %w", err)
	}
	return key, nil
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// lockFile takes a lock that ends with the file or the process; it does not wait.
func lockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// RankDir is where the keeper of a rank is found; empty if no agent follows.
func (d *Dir) RankDir(order uint64) string {
	if d.path == "" {
		return ""
	}
	return filepath.Join(d.path, "ranks", strconv.FormatUint(order, 10))
}

// PathOf returns the state directory that contains a rank's directory.
func PathOf(rankDir string) string { return filepath.Dir(filepath.Dir(rankDir)) }

// ReadOrder returns the order in a RankDir of any agent; nil if it cannot be read.
func ReadOrder(m machine.Machine, rankDir string) *musterv1.Order {
	order := &musterv1.Order{}
	text, err := m.ReadFile(filepath.Join(rankDir, orderFile))
	if err != nil || proto.Unmarshal(text, order) != nil {
		return nil
	}
	return order
}

const (
	orderFile    = "order"
	progressFile = "progress"
	spareDir     = "spare"
)

// ProgressPath returns the file in which the program of a rank reports its progress.
func (d *Dir) ProgressPath(order uint64) (path string, err error) {
	dir := cmp.Or(d.Shared(order), d.RankDir(order))
	if dir == "" {
		dir, err = d.TempDir(order)
		if err != nil {
			return "", err
		}
	}
	return filepath.Join(dir, progressFile), nil
}

// Keep stores the order of a rank before the cluster hears that it was accepted.
func (d *Dir) Keep(rank *client.Rank) error {
	dir := d.RankDir(rank.Number)
	if dir == "" {
		return nil
	}
	text, err := proto.Marshal(&musterv1.Order{Id: rank.Number, What: &musterv1.Order_Spawn{Spawn: withoutValues(rank.Order)}})
	if err == nil && d.useSpare(dir, text) { // a prepared directory has taken the order
		return nil
	}
	if err == nil {
		err = d.machine.MkdirAll(dir)
	}
	if err == nil {
		err = d.machine.WriteFile(filepath.Join(dir, orderFile), text, machine.Unsynced) // the Watermark covers a loss of power
	}
	if err != nil {
		return fmt.Errorf("keep the order of a rank: %w", err)
	}
	return nil
}

// Forget drops the order and the files of a rank.
func (d *Dir) Forget(order uint64) {
	if dir := d.RankDir(order); dir != "" {
		isKept := d.Shared(order) == "" && d.keepForReuse(dir) // the directory of another user's run is never reused
		if !isKept {
			d.removeRank(dir)
		}
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.temp != nil {
		dir := filepath.Join(d.temp.Name(), strconv.FormatUint(order, 10))
		d.Aside(dir, 0, func() { _ = machine.RemoveTree(dir) })
	}
}

// isOrderOf reports whether an order belongs in a directory. After a crash of the machine, a reused
// directory may have the order of its earlier run.
func (d *Dir) isOrderOf(dir string, order *musterv1.Order) bool {
	return order.GetSpawn() != nil && d.RankDir(order.GetId()) == dir
}

// Orders returns the stored orders, sorted by number. It deletes a directory whose order is missing
// or damaged: that order was never accepted, or its program has ended with a crash of the machine.
func (d *Dir) Orders() ([]*musterv1.Order, error) {
	if d.path == "" {
		return nil, nil
	}
	names, err := d.machine.ReadDir(filepath.Join(d.path, "ranks"))
	if err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	var orders []*musterv1.Order
	for _, name := range names {
		dir := filepath.Join(d.path, "ranks", name)
		text, err := d.machine.ReadFile(filepath.Join(dir, orderFile))
		order := &musterv1.Order{}
		isDamaged := err == nil && (proto.Unmarshal(text, order) != nil || !d.isOrderOf(dir, order))
		if errors.Is(err, fs.ErrNotExist) || isDamaged {
			d.removeRank(dir)
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("state directory: %w", err)
		}
		orders = append(orders, order)
	}
	slices.SortFunc(orders, func(a, b *musterv1.Order) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return orders, nil
}

// withoutValues returns an order that may be written to a disk. It lacks the values of secrets, the
// environment of the submitter, and the key of the attempt.
func withoutValues(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if len(order.GetExec().GetSecrets()) == 0 && order.GetEnvironment() == nil && len(order.GetAttemptKey()) == 0 {
		return order
	}
	order = proto.CloneOf(order)
	order.AttemptKey = nil
	if order.Environment != nil {
		order.Environment = &musterv1.Environment{}
	}
	for _, v := range order.GetExec().GetSecrets() {
		v.Value = nil
	}
	return order
}
