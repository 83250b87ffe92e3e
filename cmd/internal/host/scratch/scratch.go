package scratch

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
)

const shmSuffix = ".shm"

// Store has the temporary files of worlds. A nil Store gives them none. Safe for concurrent use.
type Store struct {
	state *statedir.Dir
	dir   string // STATE/scratch, which has a link to each TMPDIR
	log   hclog.Logger

	mu      sync.Mutex
	parents map[string]*os.File // the locked parent directories of TMPDIRs, by path
}

// New returns the store of an agent, or nil if the agent has no state directory.
func New(state *statedir.Dir, log hclog.Logger) *Store {
	if state.Path() == "" {
		return nil
	}
	return &Store{state: state, dir: filepath.Join(state.Path(), "scratch"), log: log, parents: map[string]*os.File{}}
}

// Provide creates the TMPDIR of an order's world, and appends the variable to env. user is nil for
// the agent's user. A program can break its own TMPDIR, so an error does not fail the start: the
// world then gets the machine's common temporary directory.
func (s *Store) Provide(env []string, order *musterv1.SpawnOrder, user *syscall.Credential) ([]string, keeper.Scratch) {
	if s == nil {
		return env, keeper.Scratch{}
	}
	if order.GetCreated() == 0 { // a stored order may lack it, and the leader cannot tell when such a world has gone
		return append(env, "TMPDIR="+keeper.TempFor(user)), keeper.Scratch{}
	}
	uid := os.Geteuid()
	if user != nil {
		uid = int(user.Uid)
	}
	key := fmt.Sprintf("%d.%d.%s.%d", order.GetGeneration(), order.GetCreated(), order.GetClusterId(), uid)
	link := filepath.Join(s.dir, key)
	dir, err := s.create(link, user)
	if err != nil {
		s.log.Warn("a world gets no TMPDIR of its own", "world", order.GetProc().GetWorld(), "error", err)
		return append(env, "TMPDIR="+keeper.TempFor(user)), keeper.Scratch{ShmList: link + shmSuffix}
	}
	return append(env, "TMPDIR="+dir), keeper.Scratch{Parent: filepath.Dir(dir), ShmList: link + shmSuffix}
}

// ScriptDir returns the path for a directory of the agent that is deleted with the TMPDIR of a
// world; empty if the world has none. files is a result of Provide.
func ScriptDir(files keeper.Scratch) string {
	if files.Parent == "" {
		return ""
	}
	key := strings.TrimSuffix(filepath.Base(files.ShmList), shmSuffix)
	return filepath.Join(files.Parent, key)
}

// create returns the TMPDIR to which link points, and creates either if it is missing. The link
// comes first, so that a crash leaves no files that the next agent would miss.
func (s *Store) create(link string, user *syscall.Credential) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dir, err := os.Readlink(link)
	if err != nil || s.lockParent(filepath.Dir(dir)) != nil { // a user may have taken the parent's name after a reboot
		parent, err := s.parentIn(keeper.TempFor(user))
		if err != nil {
			return "", err
		}
		if dir != "" {
			_ = os.Remove(link)
		}
		dir = filepath.Join(parent, randomName(10))
		err = os.Symlink(dir, link)
		if errors.Is(err, fs.ErrNotExist) {
			err = errors.Join(os.Mkdir(s.dir, 0o700), os.Symlink(dir, link))
		}
		if err != nil {
			return "", err
		}
	}
	made, err := keeper.OpenUsersDir(s.parents[filepath.Dir(dir)], filepath.Base(dir), user)
	if err != nil {
		return "", err
	}
	return dir, made.Close()
}

// parentIn returns a locked directory of this agent below temp. s.mu must be held.
func (s *Store) parentIn(temp string) (string, error) {
	for parent := range s.parents {
		if filepath.Dir(parent) == temp && s.lockParent(parent) == nil {
			return parent, nil
		}
	}
	parent := filepath.Join(temp, "muster-"+randomName(7))
	return parent, s.lockParent(parent)
}

// lockParent locks a parent, and creates it if it is missing. s.mu must be held.
func (s *Store) lockParent(parent string) (err error) {
	s.parents[parent], err = keeper.HoldDir(s.parents[parent], parent, nil)
	if err != nil {
		delete(s.parents, parent)
	}
	return err
}

func randomName(letters int) string { return strings.ToLower(rand.Text()[:letters]) }
