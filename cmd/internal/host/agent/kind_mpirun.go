package agent

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

// mpirunKind is the kind of a world with --mpirun. All MPI processes of a place belong to its first
// rank: see package mpirun.
//
//	rank                             role
//	rank 0                           runs the user's command, which calls mpirun
//	the first rank of another place  runs `muster mpirun hold`, which starts the daemon there
//	all other ranks                  sleep, and only reserve their resources
type mpirunKind struct{}

const featureMpirun = "mpirun"

// singleRankVariables describe one rank, so they would be wrong for most MPI processes. Libraries
// prefer them to Open MPI's variables, and some expect them wherever TORCHELASTIC_* is set.
var singleRankVariables = []string{
	"RANK", "LOCAL_RANK", "ROLE_RANK", "MUSTER_PROC_ID", "MUSTER_INCARNATION", "TORCHELASTIC_*", "SLURM_PROCID", "SLURM_LOCALID",
	"MUSTER_RANK", "MUSTER_LOCAL_RANK",
}

// sleepScript sleeps for ever, and ignores every signal that it can, except SIGTERM.
var sleepScript = func() string {
	script := "trap ''"
	for s := syscall.Signal(1); s <= 64; s++ {
		isReservedByLibc := s >= 32 && s <= 34
		canBeIgnored := s != syscall.SIGKILL && s != syscall.SIGSTOP && !isReservedByLibc
		if canBeIgnored && s != syscall.SIGTERM {
			script += fmt.Sprint(" ", int(s))
		}
	}
	return script + "; PATH=/usr/bin:/bin:$PATH; exec sleep 2147483647"
}()

func (mpirunKind) takePort(ports *machine.Ports, order *musterv1.SpawnOrder) (uint32, error) {
	return ports.Take(machine.GenerationOf(order), order.GetAttempt())
}

// room gives the first rank of a place the resources of all its ranks.
func (mpirunKind) room(order *musterv1.SpawnOrder) *musterv1.Resources {
	r := order.GetResources()
	if order.GetLocalRank() > 0 {
		return r
	}
	ranks := uint64(order.GetLocalWorldSize())
	const maxProcesses = 1 << 22 // of Linux
	// Only the limits are summed.
	// Omits Gpus, HasDefaultCpus, HasDefaultMemory, AllMemory, HasDefaultGpus, NodeRates,
	// DefaultMemoryWithoutGpus.
	return &musterv1.Resources{
		MilliCpus:    uint32(min(ranks*uint64(r.GetMilliCpus()), math.MaxUint32)),
		MemoryBytes:  ranks * r.GetMemoryBytes(),
		MaxProcesses: uint32(min(ranks*uint64(r.GetMaxProcesses()), maxProcesses)),
	}
}

func (mpirunKind) isPlaceholder(order *musterv1.SpawnOrder) bool {
	return order.GetProc().GetRank() > 0
}

func (mpirunKind) startsInContainer() bool { return true }

func (k mpirunKind) setProgram(s *rankStart) error {
	s.spec.Env = rankenv.Delete(s.spec.Env, singleRankVariables...)
	if s.order.GetLocalRank() > 0 {
		s.spec.Program = "/bin/sh"
		s.spec.Args = []string{"-c", sleepScript}
		s.spec.StopSignal = syscall.SIGTERM
		return nil
	}
	muster, err := musterFor(s.agent.machine, s.spec, s.progress)
	if err != nil {
		return fmt.Errorf("prepare the rank for mpirun: %w", err)
	}
	if s.order.GetPlace() > 0 {
		k.setHolder(s, muster)
		return nil
	}
	return k.setLauncher(s, muster)
}

func (mpirunKind) signal(r *run, s syscall.Signal) { r.program.Signal(s) }
func (mpirunKind) warn(r *run, s syscall.Signal)   { r.program.Warn(s) }
func (mpirunKind) announceStop(*run, string)       {}

func (mpirunKind) signalScope(r *run, s syscall.Signal, _ musterv1.SignalScope) { r.program.Signal(s) }

func (mpirunKind) owesProgress(*run) bool                  { return true }
func (mpirunKind) orderSuspects(pids []int) []int          { return pids }
func (mpirunKind) exit(status keeper.Status) keeper.Status { return status }

// setHolder lets a rank wait for the daemon of its place. muster is the path of this binary.
func (mpirunKind) setHolder(s *rankStart, muster string) {
	s.spec.Program = muster
	s.spec.Args = []string{"mpirun", "hold", filepath.Dir(s.progress)}
	if s.spec.StopSignal != syscall.SIGTERM { // mpirun forwards that signal, and its processes need time to save
		s.spec.Args = append(s.spec.Args, "patient")
	}
	s.spec.StopSignal = syscall.SIGTERM
}

// setLauncher tells the mpirun of rank 0 which hosts it has, and how it reaches them.
func (mpirunKind) setLauncher(s *rankStart, muster string) error {
	spec, order := &s.spec, s.order
	if spec.Container != nil { // the daemons on other hosts look for the same path
		muster = container.MusterPath
	}
	hostFile := filepath.Join(agentsDir(s.progress), "hosts")
	if strings.ContainsAny(muster+hostFile, mpirun.Separators) {
		return fmt.Errorf("mpirun cannot use the path %q: give the agent a --state-dir and a TMPDIR without spaces, colons and commas", hostFile)
	}
	if err := s.agent.machine.WritePublic(hostFile, mpirun.HostFile(order.GetMpirunSlots())); err != nil {
		return fmt.Errorf("write the host file of mpirun: %w", err)
	}
	required, defaults := mpirun.Variables(muster, hostFile)
	spec.Env = withVariables(spec.Env, required, defaults)
	if order.GetExec().GetWorkingDirectory() == "" {
		spec.Args = mpirun.InOwnDirectories(spec.Program, spec.Args) // rank 0's directory may be missing on other hosts
	}
	return nil
}

// withVariables sets the required variables in env, adds the defaults that env lacks, and sorts it.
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

// asDelivery turns a launch of mpirun into a `muster mpirun deliver` command, which hands the
// launch to the holder. That needs no --allow-exec, since the world's own rank starts the daemon.
func (a *Agent) asDelivery(one *run, spec keeper.Spec, order *musterv1.ExecSpawn) (*musterv1.ExecSpawn, error) {
	spawn := a.cfg.withOwnExec(one.rank.Order)
	_, isMpirun := kindOf(spawn).(mpirunKind)
	isHolder := isMpirun && spawn.GetPlace() > 0 && spawn.GetLocalRank() == 0
	if !isHolder {
		return nil, errors.New("it holds no place for mpirun")
	}
	muster, err := musterFor(one.machine(), spec, one.progress.path)
	if err != nil {
		return nil, err
	}
	delivery := proto.CloneOf(order)
	delivery.Command = nil
	delivery.Terminal = nil
	delivery.NoInput = true
	for _, word := range []string{muster, "mpirun", "deliver", filepath.Dir(one.progress.path), order.GetLaunch()} {
		delivery.Command = append(delivery.Command, []byte(word))
	}
	delivery.Command = append(delivery.Command, order.GetCommand()...)
	return delivery, nil
}
