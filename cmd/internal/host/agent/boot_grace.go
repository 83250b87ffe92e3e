package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// After a boot, the directory service and network file systems may be later than the agent. Their
// absence looks like a deleted user or a mistyped path. So until Config.GraceEnd the agent refuses
// such a rank as late, and its world waits or moves instead of failing. It also refuses a job
// that names no GPUs, and would silently run without those that a late driver has yet to provide.
//
// The agent looks before it confirms the order. The other hosts of the world wait for the port of
// rank 0 until then, so even a world without a restart policy can still move.

// lookTimeout bounds the wait for a file system. After it the keeper meets the same mount, and
// tells the user which path it waits for.
const lookTimeout = 10 * time.Second

// lateError says what this host does not have yet. It is a client.ErrHostIsLate.
type lateError struct{ error }

func (lateError) Is(target error) bool { return target == client.ErrHostIsLate }

// beginGrace gives an agent that returns its grace, unless adopted programs show that the machine
// has been up. It does not ask for a new boot, which a container may not see.
func (a *Agent) beginGrace() {
	if a.cfg.GraceOfReturn > 0 && a.cfg.State.LastJoin().Name != "" && !a.hasKeepers() {
		a.cfg.GraceEnd = a.machine.Uptime() + a.cfg.GraceOfReturn
	}
}

// GraceEnd returns Config.GraceEnd for an agent that replaces this one.
func (a *Agent) GraceEnd() time.Duration { return a.cfg.GraceEnd }

// mayBeLateFor reports whether the agent may refuse an order as late.
func (a *Agent) mayBeLateFor(order *musterv1.SpawnOrder) bool {
	return order.GetAcceptsLateHost() && a.cfg.GraceEnd > 0 && a.machine.Uptime() < a.cfg.GraceEnd
}

// refuseAsLate returns the error with which a rank waits for something that its machine lacks.
func (a *Agent) refuseAsLate(rank *client.Rank, lack error) error {
	a.logOf(rank).Info("rank is refused for now, since this machine has just started", "reason", lack)
	return lateError{lack}
}

// checkLateParts refuses a rank as late if its GPUs or paths are missing. Call it after checkUser.
func (a *Agent) checkLateParts(rank *client.Rank) error {
	if !a.mayBeLateFor(rank.Order) {
		return nil
	}
	if rank.Order.GetMissesGpus() {
		return a.refuseAsLate(rank, errors.New("GPUs that the job would get have not appeared yet"))
	}
	u, err := a.users.ofOrder(rank.Order)
	if err != nil {
		return nil // the start reports that
	}
	var user *syscall.Credential
	if u != nil {
		user = &u.Credential
	}
	reader := a.machine.NewReader()
	defer reader.Close()
	defer time.AfterFunc(lookTimeout, reader.Close).Stop()
	exec := a.cfg.withOwnExec(rank.Order).GetExec()
	paths := neededPaths(exec, u)
	image := images.Source{Image: exec.GetImage(), Owner: rank.Order.GetOwner(), User: user}
	if file := image.Image.GetName(); filepath.IsAbs(file) && !a.images.Has(image) {
		paths = append(paths, neededPath{"image", file})
	}
	for _, needed := range paths {
		if _, err := reader.Follow(user, needed.path, 0); errors.Is(err, fs.ErrNotExist) {
			return a.refuseAsLate(rank, fmt.Errorf("%s %q does not exist yet", needed.role, needed.path))
		}
	}
	return nil
}

// neededPath is a path of the host without which a program cannot start.
type neededPath struct{ role, path string }

// neededPaths returns the paths of a program that may be on a network file system, apart from the
// file of its image. u may be nil.
func neededPaths(exec *musterv1.Exec, u *machine.User) (paths []neededPath) {
	dir, ofImage := exec.GetWorkingDirectory(), exec.GetImage()
	if dir != "" && (ofImage == nil || isOfHost(dir, exec, u)) {
		paths = append(paths, neededPath{"working directory", dir})
	}
	// The working directory may be a mount point, which exists before its file system does.
	program := exec.GetProgram()
	if strings.Contains(program, "/") && !filepath.IsAbs(program) {
		program = filepath.Join(dir, program) // still relative in an upload, whose files come later
	}
	if ofImage == nil && exec.GetScript() == "" && filepath.IsAbs(program) {
		paths = append(paths, neededPath{"program", program})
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
		if v.GetKey() == rankenv.SubmitDirVariable {
			parents = append(parents, v.GetValue())
		}
	}
	return slices.ContainsFunc(parents, func(parent string) bool {
		below, err := filepath.Rel(parent, dir)
		return err == nil && parent != "/" && filepath.IsLocal(below)
	})
}
