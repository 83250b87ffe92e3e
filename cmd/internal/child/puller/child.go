package puller

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
)

const (
	nobody   = 65534
	niceness = 10
	// softMemoryLimit has room for the largest zstd window and the paths of the largest layer.
	softMemoryLimit  = 384 << 20
	maxSettingsBytes = 1 << 20
)

// The child starts here and not in main, so that each binary that can call Pull can be its child.
func init() {
	if len(os.Args) == 1 && os.Args[0] == childName {
		go childMain() // the goroutine of init is locked to a thread, which slows its channels
		select {}
	}
}

// child is the state of the process. Its working directory is the root of the image.
type child struct {
	order
	*meter
	// spareGid is a group id that no other process of the user has, or 0. See withSpareGid.
	spareGid int
	blobs    blobs
}

func childMain() {
	debug.SetMemoryLimit(softMemoryLimit)
	syscall.Umask(0)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // the kernel kills it before any rank
	// PRIO_PGRP reaches all threads, unlike PRIO_PROCESS. The niceness also lowers the I/O priority.
	_ = syscall.Setpriority(syscall.PRIO_PGRP, os.Getpid(), niceness)

	c := &child{meter: &meter{out: json.NewEncoder(os.Stdout), granted: make(chan struct{})}}
	orders := json.NewDecoder(os.Stdin)
	if hideProcess() != nil || orders.Decode(&c.order) != nil {
		os.Exit(1)
	}
	// Each further value on the standard input grants one reservation.
	go func() {
		for orders.Decode(&struct{}{}) == nil {
			c.granted <- struct{}{}
		}
		_ = syscall.Kill(-os.Getpid(), syscall.SIGKILL) // the agent has gone
		os.Exit(1)
	}()
	go c.reportProgress()

	result, err := c.pull()
	if err != nil {
		c.send(report{Failure: newFailure(err)})
		return
	}
	c.send(report{Progress: &progress{c.total.Load(), c.total.Load()}})
	c.send(report{Result: &result})
}

func (c *child) pull() (Result, error) {
	unpack := c.fromRegistry
	if filepath.IsAbs(c.Name) {
		unpack = c.fromPath
	}
	result, err := unpack()
	if err != nil {
		return Result{}, err
	}
	settings := strings.Join(slices.Concat(result.Env, result.Entrypoint, result.Cmd), " ") + result.WorkingDir
	if len(settings) > maxSettingsBytes || strings.Contains(settings, "\x00") {
		return Result{}, errBadSettings
	}
	lacksName := func(variable string) bool { return strings.Index(variable, "=") < 1 }
	result.Env = slices.DeleteFunc(result.Env, lacksName)
	size, err := c.measure()
	result.Bytes, result.Files = size.Bytes, size.Files
	return result, err
}

var errBadSettings = errors.New("its variables and command exceed 1 MiB or contain a NUL; correct its build")

func newFailure(err error) *failure {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		err = fmt.Errorf("the host's disk for images is full: %w; free space there, or use a smaller image", err)
	case !hasAdvice(err):
		err = fmt.Errorf("%w; check the image, and build or save it again", err)
	}
	return &failure{
		Text: printable(err.Error()), IsUnavailable: errors.Is(err, ErrUnavailable), IsDenied: errors.Is(err, ErrDenied),
	}
}

func isRoot(user *syscall.Credential) bool {
	return os.Geteuid() == 0 && (user == nil || user.Uid == 0)
}

// becomeUser enters the target directory, and becomes the job's user. Call it before any reading.
func (c *child) becomeUser() error {
	if err := os.Chdir(c.Dir); err != nil {
		return err
	}
	if c.User == nil || int(c.User.Uid) == os.Geteuid() {
		return nil
	}
	return c.become(*c.User)
}

// leaveRoot switches to the user nobody if the child is still root. Call it before parsing
// manifests, archives and scripts, which are untrusted. That user gets the files copied so far.
func (c *child) leaveRoot() error {
	if os.Geteuid() != 0 {
		return nil
	}
	err := walk(".", func(name string, _ fs.FileInfo) error {
		if name != "." { // a pull that has read nothing has made no progress
			c.advance()
		}
		return os.Lchown(name, nobody, nobody)
	})
	if errors.Is(err, syscall.EINVAL) {
		return nil // this is the root of a user namespace without other users
	}
	if err != nil {
		return fmt.Errorf("cannot unpack as the user nobody: %w; give the agent CAP_CHOWN and a local disk", err)
	}
	return c.become(syscall.Credential{Uid: nobody, Gid: nobody})
}

func (c *child) become(user syscall.Credential) error {
	c.spareGid = nobody - 1 // distributions assign it to no group
	if c.spareGid == int(user.Gid) {
		c.spareGid--
	}
	groups := []int{int(user.Gid)}
	for _, group := range user.Groups {
		groups = append(groups, int(group))
	}
	err := errors.Join(
		syscall.Setgroups(groups),
		setGids(int(user.Gid), c.spareGid),
		syscall.Setuid(int(user.Uid)),
		hideProcess(), // again, since a change of user resets the dumpable flag
	)
	if err != nil {
		return fmt.Errorf("cannot become user %d: %w; run the agent as root", user.Uid, err)
	}
	return nil
}

// withSpareGid runs f with spareGid as the group, so that the user's other processes cannot inspect
// the programs that f starts. An exec undoes hideProcess, but /proc also requires equal group ids.
func (c *child) withSpareGid(f func() error) error {
	if c.spareGid == 0 {
		return f()
	}
	gid := os.Getgid()
	if err := setGids(c.spareGid, gid); err != nil {
		return err
	}
	return errors.Join(f(), setGids(gid, c.spareGid))
}
