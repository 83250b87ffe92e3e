package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// After a boot, the directory service and network file systems may be later than the agent. Their
// absence looks like a deleted user or a mistyped path. So until Config.GraceEnd the agent refuses
// such a rank as late, and its world waits or moves instead of failing.
//
// The agent looks before it confirms the order. The other hosts of the world wait for the port of
// rank 0 until then, so even a world without a restart policy can still move.

// lookTimeout bounds the wait for a file system. After it the keeper meets the same mount, and
// tells the user which path it waits for.
const lookTimeout = 2 * time.Second

// submitDirVariable has the directory in which `muster submit` ran.
const submitDirVariable = "MUSTER_SUBMIT_DIR"

// lateError says what this host does not have yet. It is a client.ErrHostIsLate.
type lateError struct{ error }

func (lateError) Is(target error) bool { return target == client.ErrHostIsLate }

// mayBeLateFor reports whether the agent may refuse an order as late.
func (a *Agent) mayBeLateFor(order *musterv1.SpawnOrder) bool {
	return order.GetAcceptsLateHost() && a.cfg.GraceEnd > 0 && a.machine.Uptime() < a.cfg.GraceEnd
}

// refuseAsLate returns the error with which a rank waits for something that its machine lacks.
func (a *Agent) refuseAsLate(rank *client.Rank, lack error) error {
	a.logOf(rank).Info("rank is refused for now, since this machine has just started", "reason", lack)
	return lateError{lack}
}

// checkPaths refuses a rank as late if one of its paths is missing. Call it after checkUser.
func (a *Agent) checkPaths(rank *client.Rank) error {
	if !a.mayBeLateFor(rank.Order) {
		return nil
	}
	u, err := a.users.ofOrder(rank.Order)
	if err != nil {
		return nil // the start reports that
	}
	for _, needed := range neededPaths(a.cfg.withOwnExec(rank.Order).GetExec(), u) {
		if a.lacks(u, needed.path) {
			return a.refuseAsLate(rank, fmt.Errorf("%s %q does not exist yet", needed.role, needed.path))
		}
	}
	return nil
}

// lacks reports whether a path is missing, or on a file system that cannot be mounted.
func (a *Agent) lacks(u *machine.User, path string) bool {
	result := make(chan error, 1)
	go func() { result <- a.machine.Reach(u, path) }()
	select {
	case err := <-result:
		return err != nil && !errors.Is(err, fs.ErrPermission)
	case <-time.After(lookTimeout):
		return false
	}
}

// neededPath is a path of the host without which a program cannot start.
type neededPath struct{ role, path string }

// neededPaths returns the paths of a program that may be on a network file system. u may be nil.
func neededPaths(exec *musterv1.Exec, u *machine.User) (paths []neededPath) {
	dir, ofImage := exec.GetWorkingDirectory(), exec.GetImage()
	if dir != "" && (ofImage == nil || isOfHost(dir, exec, u)) {
		paths = append(paths, neededPath{"working directory", dir})
	}
	// A missing file in a directory that exists is a mistake, and no late mount.
	if ofImage == nil && exec.GetScript() == "" && filepath.IsAbs(exec.GetProgram()) {
		paths = append(paths, neededPath{"program directory", filepath.Dir(exec.GetProgram())})
	}
	if filepath.IsAbs(ofImage.GetName()) {
		paths = append(paths, neededPath{"image directory", filepath.Dir(ofImage.GetName())})
	}
	for _, mount := range ofImage.GetMounts() {
		paths = append(paths, neededPath{"mount source", mount.GetSource()})
	}
	return paths
}

// isOfHost reports whether the working directory of a program in an image surely comes from the
// host: it lies in the user's home, or in the directory of the submission. Any other may be the
// image's own. u may be nil.
func isOfHost(dir string, exec *musterv1.Exec, u *machine.User) bool {
	batch, _ := batchOf(exec)
	parents := []string{batch.SubmitDir}
	if u != nil {
		parents = append(parents, u.Home)
	}
	for _, v := range exec.GetVariables() {
		if v.GetKey() == submitDirVariable {
			parents = append(parents, v.GetValue())
		}
	}
	return slices.ContainsFunc(parents, func(parent string) bool {
		below, err := filepath.Rel(parent, dir)
		return err == nil && parent != "/" && filepath.IsLocal(below)
	})
}
