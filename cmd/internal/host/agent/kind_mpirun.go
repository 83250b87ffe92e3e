package agent

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

// In a world with --mpirun, all MPI processes of a place belong to its first rank: see package
// mpirun. The other ranks only keep their room from other worlds.

const featureMpirun = "mpirun"

// singleRankVariables describe one rank, so they would be wrong for most MPI processes. Libraries
// prefer them to those of Open MPI, and some expect them when they find those of torchrun.
var singleRankVariables = []string{
	"RANK", "LOCAL_RANK", "ROLE_RANK", "MUSTER_PROC_ID", "MUSTER_INCARNATION", "TORCHELASTIC_*", "SLURM_PROCID", "SLURM_LOCALID",
	"MUSTER_RANK", "MUSTER_LOCAL_RANK",
}

// sleepScript ignores all signals that a program may get, except SIGTERM.
var sleepScript = func() string {
	script := "trap ''"
	for s := syscall.Signal(1); s <= 64; s++ {
		if s != syscall.SIGTERM && s != syscall.SIGKILL && s != syscall.SIGSTOP && (s < 32 || s > 34) { // the C library has these
			script += fmt.Sprint(" ", int(s))
		}
	}
	return script + "; PATH=/usr/bin:/bin:$PATH; exec sleep 2147483647"
}()

// forMpirun changes the Spec of a rank if its world has --mpirun. progress is its progress file.
func forMpirun(spec *keeper.Spec, order *musterv1.SpawnOrder, progress string) error {
	if !order.GetExec().GetMpirun() {
		return nil
	}
	spec.Env = rankenv.Delete(spec.Env, singleRankVariables...)
	if order.GetLocalRank() > 0 {
		spec.Program, spec.Args, spec.StopSignal = "/bin/sh", []string{"-c", sleepScript}, syscall.SIGTERM
		return nil
	}
	muster, err := binaryIn(*spec, progress)
	if err != nil {
		return fmt.Errorf("prepare the rank for mpirun: %w", err)
	}
	if order.GetPlace() > 0 {
		spec.Program, spec.Args = muster, []string{"mpirun", "hold", filepath.Dir(progress)}
		if spec.StopSignal != syscall.SIGTERM { // mpirun passes it on, and the processes may save
			spec.Args = append(spec.Args, "patient")
		}
		spec.StopSignal = syscall.SIGTERM
		return nil
	}
	if spec.Container != nil { // the daemons on other hosts look for the same path
		muster = container.MusterPath
	}
	hostFile := filepath.Join(agentsDir(progress), "hosts")
	if strings.ContainsAny(muster+hostFile, mpirun.Separators) {
		return fmt.Errorf("mpirun cannot use the path %q: give the agent a --state-dir and a TMPDIR without spaces, colons and commas", hostFile)
	}
	if err := writePublic(hostFile, strings.NewReader(string(mpirun.HostFile(order.GetMpirunSlots()))), 0o644); err != nil {
		return fmt.Errorf("write the host file of mpirun: %w", err)
	}
	required, defaults := mpirun.Variables(muster, hostFile)
	spec.Env = withVariables(spec.Env, required, defaults)
	if order.GetExec().GetWorkingDirectory() == "" {
		spec.Args = mpirun.InOwnDirectories(spec.Program, spec.Args)
	}
	return nil
}

// withVariables returns sorted variables with the required ones, and the defaults that they lack.
func withVariables(env []string, required, defaults map[string]string) []string {
	env = slices.DeleteFunc(env, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		delete(defaults, name)
		return required[name] != ""
	})
	for _, more := range []map[string]string{required, defaults} {
		for name, value := range more {
			env = append(env, name+"="+value)
		}
	}
	slices.Sort(env)
	return env
}

// agentsDir returns a directory of a run that its program can read, and no other user can change.
func agentsDir(progress string) string { return keeper.SharedRoot(filepath.Dir(progress)) }

// binaryIn is binaryFor for a program that may run in a container.
func binaryIn(spec keeper.Spec, progress string) (string, error) {
	if spec.Container != nil {
		return spec.Container.Muster(), nil
	}
	return binaryFor(spec.User, progress)
}

// binaryFor returns a path of this binary that a run of a user, which may be nil, can give to Open
// MPI. If need be, it makes a copy that ends with the run.
func binaryFor(user *syscall.Credential, progress string) (string, error) {
	if progress == "" {
		return "", errors.New("it has no directory")
	}
	path, err := os.Executable()
	if err == nil && !strings.ContainsAny(path, mpirun.Separators) && mayRun(user, path) {
		return path, nil
	}
	path = filepath.Join(agentsDir(progress), "muster")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		return "", err
	}
	defer self.Close()
	syscall.ForkLock.RLock() // a child that inherited the open copy would keep it from being run
	defer syscall.ForkLock.RUnlock()
	return path, writePublic(path, self, 0o755)
}

// mayRun reports whether a program exists and, unless user is nil, is open to all users.
func mayRun(user *syscall.Credential, path string) bool {
	info, err := os.Stat(path)
	if err != nil || user == nil {
		return err == nil
	}
	return info.Mode()&0o001 != 0 && (path == "/" || mayRun(user, filepath.Dir(path)))
}

// writePublic creates a complete file whose mode does not depend on the umask.
func writePublic(path string, content io.Reader, mode os.FileMode) error {
	file, err := os.CreateTemp(filepath.Dir(path), "new-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Chmod(mode), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

// asDelivery returns the order of the command that passes a launch to the rank of a run. It needs
// no --allow-exec: the rank is the world's own program, which starts the command itself.
func (a *Agent) asDelivery(one *run, spec keeper.Spec, order *musterv1.ExecSpawn) (*musterv1.ExecSpawn, error) {
	rank, exec := one.rank.Order, a.cfg.Exec
	if exec == nil {
		exec = rank.GetExec()
	}
	if !exec.GetMpirun() || rank.GetPlace() == 0 || rank.GetLocalRank() > 0 {
		return nil, errors.New("it holds no place for mpirun")
	}
	muster, err := binaryIn(spec, one.progress.path)
	if err != nil {
		return nil, err
	}
	delivery := proto.CloneOf(order)
	delivery.Command, delivery.Terminal, delivery.NoInput = nil, nil, true
	for _, word := range []string{muster, "mpirun", "deliver", filepath.Dir(one.progress.path), order.GetLaunch()} {
		delivery.Command = append(delivery.Command, []byte(word))
	}
	delivery.Command = append(delivery.Command, order.GetCommand()...)
	return delivery, nil
}

// roomOf returns the resources to which the run of an order is confined.
func roomOf(order *musterv1.SpawnOrder) *musterv1.Resources {
	r := order.GetResources()
	if !order.GetExec().GetMpirun() || order.GetLocalRank() > 0 {
		return r
	}
	ranks := uint64(order.GetLocalWorldSize())
	const maxProcesses = 1 << 22 // of Linux
	return &musterv1.Resources{
		MilliCpus: uint32(min(ranks*uint64(r.GetMilliCpus()), math.MaxUint32)), MemoryBytes: ranks * r.GetMemoryBytes(),
		MaxProcesses: uint32(min(ranks*uint64(r.GetMaxProcesses()), maxProcesses)),
	}
}
