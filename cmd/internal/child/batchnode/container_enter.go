package batchnode

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// nodeContainer is a container in which this node starts processes.
type nodeContainer struct {
	container.Info
	// commands is a directory of links, such as srun, that work inside the container.
	commands string
}

func (n *node) newContainer(info container.Info) (*nodeContainer, error) {
	parent, err := os.MkdirTemp(n.cfg.Dir, "container-")
	if err != nil {
		return nil, err
	}
	commands, err := linkCommands(parent, info.Muster())
	return &nodeContainer{Info: info, commands: commands}, err
}

// enter wraps p in nsenter, so that it runs in the container. A nil c returns p unchanged.
func (c *nodeContainer) enter(p process) (process, error) {
	if c == nil {
		return p, nil
	}
	if c.checkProgram(p.dir) == syscall.ENOENT {
		return p, fmt.Errorf("image %s has no directory %.200q: mount it, or give another --container-workdir",
			c.Image, p.dir)
	}
	path, args, env, err := keeper.CommandIn(c.specOf(p))
	if err != nil {
		return p, startError{error: err, errno: cmp.Or(c.checkProgram(pathIn(p.dir, p.path)), syscall.ENOENT)}
	}
	p.path, p.args, p.env = path, args, env
	p.dir = "/" // nsenter changes to the directory inside
	return p, nil
}

// startError carries the errno that execve would return, which Slurm uses as the exit code.
type startError struct {
	error
	errno syscall.Errno
}

func (e startError) Unwrap() error { return e.errno }

// checkProgram returns 0 if a path in the container can be run, and else ENOENT or EACCES.
func (c *nodeContainer) checkProgram(path string) (errno syscall.Errno) {
	_ = userpath.As(nil, nil, func(host userpath.FS) { // As can fail only if it changes the user
		files := c.files(host)
		if info, err := files.Stat(path); err != nil {
			errno = syscall.ENOENT
		} else if !info.Mode().IsRegular() || !files.MayExecute(path) {
			errno = syscall.EACCES
		}
	})
	return errno
}

// lookPath returns "./name" for a program that is in the working directory but not in searchPath.
// It returns any other name unchanged, and leaves the search to nsenter.
func (c *nodeContainer) lookPath(name, searchPath, workingDirectory string) string {
	hasProgram := func(dir string) bool {
		return c.checkProgram(pathIn(workingDirectory, filepath.Join(dir, name))) == 0
	}
	isBareName := !strings.Contains(name, "/")
	if isBareName && hasProgram(".") && !slices.ContainsFunc(filepath.SplitList(searchPath), hasProgram) {
		return "./" + name
	}
	return name
}

// removeCommands deletes c.commands once no step will enter the container again. c may be nil.
func (c *nodeContainer) removeCommands() {
	if c != nil {
		_ = os.RemoveAll(filepath.Dir(c.commands))
	}
}

// specOf describes a process for package keeper.
func (c *nodeContainer) specOf(p process) keeper.Spec {
	return keeper.Spec{Program: p.path, Args: p.args[1:], Env: p.env, WorkingDirectory: p.dir, Container: &c.Container}
}

// files returns the files as a process inside sees them. If c is nil, they are those of the host.
func (c *nodeContainer) files(host userpath.FS) userpath.FS {
	if c == nil {
		return host
	}
	return host.In(fmt.Sprintf("/proc/%d/root", c.Pid))
}

// linkedMPI returns the MPI that the program of p loads, perhaps behind a wrapper. It searches a
// script only for a task with peers. c may be nil.
func (c *nodeContainer) linkedMPI(p process, hasPeers bool) (linked exe.MPIFamily) {
	command := exe.Command{Program: p.path, Args: p.args[1:], Env: p.env, WorkingDirectory: p.dir}
	_ = userpath.As(nil, nil, func(host userpath.FS) { // As can fail only if it changes the user
		files := c.files(host)
		linked = exe.Find(files, command).FollowEnv(files).LinkedMPI(files)
		if linked == exe.NoMPI && hasPeers {
			_, linked = exe.ScriptedMPI(files, command)
		}
	})
	return linked
}

// directoryOfTasks returns the working directory of the tasks. In a step's own container it
// defaults to the image's directory, as under Slurm's plugin Pyxis.
func (p *part) directoryOfTasks() string {
	switch {
	case p.inside == nil: // on the host
		return p.dir
	case p.Container == nil: // in the job's container
		return p.paths.Replace(cmp.Or(p.Workdir, string(p.Dir)))
	}
	return cmp.Or(p.paths.Replace(p.Workdir), p.inside.WorkingDir, "/")
}

// directoryOfScript returns the working directory of the script in the job's container.
func (n *node) directoryOfScript() string {
	asked := n.batch.Container
	if asked.Image != "" { // from --container-image, and not from a #MUSTER line
		return cmp.Or(asked.Workdir, n.jobContainer.WorkingDir, "/")
	}
	own, _ := os.Getwd()
	return cmp.Or(asked.Workdir, own)
}
