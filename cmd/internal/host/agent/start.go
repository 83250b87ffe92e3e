package agent

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/pmi"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A start turns an order into a keeper.Spec, and hands that to a keeper. Each rank passes all
// startStages in their order, whatever its kind. A stage that does not concern a rank does nothing.
//
// So a rule for all ranks is a stage. A protection belongs to the group after applyKind, where no
// kind can undo it. A stage runs in the agent, before the rank has a process. If only the parent of
// that process can do the work, the stage requests it in a field of the Spec, as setUlimits does.
// Commands of `muster exec` and parked processes pass no stages. They get the fields of the rank's
// Spec that keeper.Program.Beside and Park copy.
//
// The first error ends a start. It is an unwellError if the host is to blame: see fault.go.
var startStages = []func(*rankStart) error{
	// The preconditions of the rank.
	(*rankStart).checkProgram,
	(*rankStart).chooseUser,
	(*rankStart).findContainer,
	(*rankStart).takeCPUs,

	// Its files on this host.
	(*rankStart).syncOrder,
	(*rankStart).keepLeasePage,
	(*rankStart).shareDirectory,
	(*rankStart).openOutput,
	(*rankStart).findProgressFile,

	// The command of the user, and what it sees.
	(*rankStart).setCommand,
	(*rankStart).enterUpload,
	(*rankStart).setVariables,
	(*rankStart).addHostDefaults,
	(*rankStart).enterContainer,
	(*rankStart).copyScript,
	(*rankStart).pinScript,
	(*rankStart).hookCollectives,
	(*rankStart).offerBinary,

	// The kind may wrap or replace that command.
	(*rankStart).applyKind,

	// Protections. They apply to the process that the keeper starts, and to all below it.
	(*rankStart).claimResources,
	(*rankStart).setDeadlines,
	(*rankStart).setPause,
	(*rankStart).setUlimits,

	// From here on, a shutdown waits for this start. Earlier stages may hang on a dead mount.
	(*rankStart).delayShutdown,

	// Either a parked process becomes the rank and brings its control group, or the rank gets a new
	// group. These stay last, since the choice needs the complete Spec.
	(*rankStart).takeStandby,
	(*rankStart).createGroup,
}

// rankStart is what the stages of one start share.
type rankStart struct {
	agent *Agent
	rank  *client.Rank
	order *musterv1.SpawnOrder // rank.Order, with Config.Exec applied
	mark  string               // the variable that identifies the processes of this run

	// The stages set these.
	spec      keeper.Spec
	user      *machine.User   // nil for the agent's user
	container *container.Info // of the world; nil without an image
	files     *keeper.Files   // nil unless the output passes through the agent
	progress  string          // the path of the progress file; empty if the rank has no directory
	parked    machine.Parked  // nil for a cold start
	cpus      proc.CPUs       // nil if the rank is not pinned

	delaysShutdown bool // it counts in Agent.starting
}

// start starts the keeper of a rank, and watches its program.
func (a *Agent) start(rank *client.Rank) error {
	s := &rankStart{
		agent: a,
		rank:  rank,
		order: a.cfg.withOwnExec(rank.Order),
		mark:  rankenv.Mark(rank.Number, a.cfg.State.Key()),
	}
	defer s.allowShutdown()
	for _, stage := range startStages {
		if err := stage(s); err != nil {
			s.spec.Group.Remove()
			s.files.Close()
			return err
		}
	}
	program, err := s.handToKeeper()
	if err != nil {
		s.spec.Group.Remove()
		return unwellError{err}
	}
	a.watch(rank, program)
	return nil
}

// handToKeeper wakes the parked process, or starts a new program. It always closes s.files.
func (s *rankStart) handToKeeper() (machine.Program, error) {
	if s.parked != nil {
		return s.parked.Wake(s.spec, s.mark, s.files)
	}
	return s.agent.machine.Start(s.spec, s.mark, s.files)
}

func (s *rankStart) checkProgram() error {
	if s.order.GetExec() == nil {
		return errors.New("the world has no program for a host to run: its procs join by themselves")
	}
	return rankenv.CheckSecrets(s.order.Exec)
}

func (s *rankStart) chooseUser() (err error) {
	s.user, err = s.agent.users.ofOrder(s.order)
	if s.user != nil {
		s.spec.User = &s.user.Credential
	}
	return cmp.Or(err, s.agent.users.provideHome(s.user))
}

// syncOrder records on the disk that the order may have started, so that no reboot repeats the run.
func (s *rankStart) syncOrder() error {
	if err := s.agent.watermark.Cover(s.rank, s.rank.NewestOrder()); err != nil {
		return unwellError{err}
	}
	return nil
}

// shareDirectory sets the keeper's directory. Only the agent can enter it, so the program of
// another user gets a second directory.
func (s *rankStart) shareDirectory() (err error) {
	state := s.agent.cfg.State
	s.spec.Dir = state.RankDir(s.rank.Number)
	if s.user == nil {
		return nil
	}
	s.spec.SharedDir, err = state.Share(s.rank.Number, s.user)
	if err != nil {
		return unwellError{fmt.Errorf("a directory for user %s: %w", s.user.Name, err)}
	}
	return nil
}

func (s *rankStart) openOutput() error {
	log, files, err := s.agent.output.Open(s.order)
	if errors.Is(err, logs.ErrNameTaken) { // not a fault of the host
		return err
	}
	if err != nil {
		return unwellError{err}
	}
	s.files = files
	s.spec.Log = log
	s.spec.LogBytes = s.agent.cfg.LogBytes
	s.spec.LogFile, s.spec.StderrFile = s.agent.outputFilesOf(s.order)
	s.spec.Secrets, _ = rankenv.SecretLines(s.order.Exec) // the keeper masks these in the output
	return nil
}

// findProgressFile chooses the progress file. It only logs an error, since few programs need one.
func (s *rankStart) findProgressFile() error {
	path, err := s.agent.cfg.State.ProgressPath(s.rank.Number)
	if err != nil {
		s.agent.logOf(s.rank).Warn("rank cannot report its progress", "error", err)
		return nil
	}
	s.progress = path
	if !s.agent.cfg.isResumable() { // no later agent would remove the directory, so the keeper must
		s.spec.TempDir = filepath.Dir(path)
	}
	return nil
}

// setCommand copies what the world has asked for.
func (s *rankStart) setCommand() error {
	exec := s.order.Exec
	s.spec.Program = exec.Program
	s.spec.Args = exec.Args
	s.spec.StopSignal = cmp.Or(syscall.Signal(exec.GetStopSignal()), syscall.SIGTERM)
	s.spec.SignalGroup = exec.GetSignalTo() == musterv1.Exec_SIGNAL_TO_GROUP
	s.spec.SignalsPassShells = exec.GetSignalTo() == musterv1.Exec_SIGNAL_TO_UNSPECIFIED
	s.spec.ReservesMemory = s.order.GetResources().GetMemoryBytes() > 0
	s.spec.Grace = time.Duration(s.order.GetProcTimeoutNs())
	s.spec.Ranks = s.order.GetLocalWorldSize()
	s.spec.MPI = pmi.Offer(s.order)
	return nil
}

// enterUpload chooses the working directory, which lies in the copy of an upload if there is one.
func (s *rankStart) enterUpload() error {
	s.spec.WorkingDirectory = s.agent.uploads.WorkingDirectory(s.order, s.user)
	return nil
}

// setVariables builds the environment of the rank, and creates the TMPDIR of its world.
func (s *rankStart) setVariables() error {
	a, order := s.agent, s.order
	env := a.inherited(order, s.user, s.spec.WorkingDirectory)
	env, s.spec.Scratch = a.scratch.Provide(env, order, s.spec.User)
	env = rankenv.BuildIn(s.programsContainer(), env, a.cfg.Client.Servers(), a.fence.renumber(order), s.mark, s.progress)
	env = a.uploads.WithVariable(env, order, s.user)
	env = rankenv.Delete(env, a.cfg.Surplus.Of(order)...)
	s.spec.Env = a.gpus.Give(env, order.GetDevices()) // names GPUs by UUID if a failed GPU has shifted their numbers
	return nil
}

// addHostDefaults adds the variables that keep libraries from guessing wrongly about this machine.
// A batch node has their names too, in hostDefaults.
func (s *rankStart) addHostDefaults() error {
	defaults := map[string]string{}
	if name := s.agent.glooInterface(machine.GenerationOf(s.order)); name != "" {
		for _, variable := range interfaceVariables {
			defaults[variable] = name
		}
	}
	if s.mayStray() {
		maps.Copy(defaults, mpirun.NoBinding())
	}
	s.spec.Env = rankenv.WithDefaults(s.spec.Env, defaults, s.container)
	return nil
}

// offerBinary tells a `muster shell` that wants Slurm's commands which file to link them to. It
// only logs an error, since the shell is of use without them.
func (s *rankStart) offerBinary() error {
	asksForLinks := func(v *musterv1.Label) bool { return v.Key == slurm.LinksVariable }
	if !slices.ContainsFunc(s.order.Exec.Variables, asksForLinks) {
		return nil
	}
	binary, err := musterFor(s.agent.machine, s.spec, s.progress)
	if err != nil {
		s.agent.logOf(s.rank).Warn("shell may lack Slurm's commands", "error", err)
		return nil
	}
	s.spec.Env = append(rankenv.Delete(s.spec.Env, slurm.LinksVariable), slurm.LinksVariable+"="+binary)
	return nil
}

func (s *rankStart) applyKind() error {
	if err := kindOf(s.order).setProgram(s); err != nil {
		return unwellError{err}
	}
	return nil
}

// claimResources shows other agents of the machine which devices and which port are in use.
func (s *rankStart) claimResources() error {
	s.spec.Claim = s.agent.encodeProgramInfo(s.order)
	if s.order.GetProc().GetRank() == 0 {
		s.spec.Port = s.order.GetMasterPort()
	}
	return nil
}

// setDeadlines bounds how late the program may start, and how long it may run without an agent.
func (s *rankStart) setDeadlines() error {
	now := s.agent.machine.Uptime() // read first, so that a delay makes the deadline earlier
	s.spec.StartBy = now + s.rank.StartWithin()
	s.spec.Keep = s.agent.cfg.Keep
	if s.agent.cfg.KeepFollowsJob && s.order.GetPlaceKeptNs() > 0 {
		s.spec.Keep += s.agent.lease.presentFacts().Length + time.Duration(s.order.GetPlaceKeptNs())
	}
	return nil
}

func (s *rankStart) setUlimits() error {
	s.spec.Ulimits = s.agent.ulimitsOf(s.order)
	return nil
}
