package serve

import (
	"context"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/parse"
)

type hostFlags struct {
	agentFlags
	worlds        []string
	slots         uint32
	devices       string
	cpus          parse.CPUs
	memory        parse.Memory
	check         string
	checkEvery    time.Duration
	stay          bool
	stateDir      string
	uploadDir     string
	logBound      logBoundFlag
	limits        confinementFlags
	keep          time.Duration
	machine       string
	login, user   string
	labels        []string
	takeOver      bool
	noExec        bool
	orphan        string
	orphanTimeout time.Duration
}

func NewHost(c *base.Globals) *cobra.Command {
	f := &hostFlags{}
	cmd := &cobra.Command{
		Use:   "host",
		Short: "Make this machine a host, which runs ranks",
		Long: `Make this machine a host of the cluster: run the agent that starts and supervises ranks on it. The
cluster gives it work from all worlds, or with --world from some only.

Ranks outlive their agent. If it crashes or is upgraded, start it again with the same --state-dir: it
takes over the running programs, also under another name. An agent with a new --state-dir stops them
before it starts others. SIGHUP makes an agent replace itself by the binary on disk.

With --world, the agent exits when those worlds have ended, with 0 if they completed or were stopped
and 1 if one failed. SIGTERM or Ctrl-C stops its ranks first; Ctrl-C twice kills them at once.`,
		Example: `  muster host
  muster host --label rack=b --check "nvidia-smi -L"
  muster host --machine node-a --slots 2 --advertise 10.0.0.1 --state-dir /var/lib/muster/a
  muster host --world train`,
		Args:    cobra.NoArgs,
		PreRunE: needsLinux,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.slots == 0 && cmd.Flags().Changed("slots") {
				return parse.Usagef("--slots 0: give at least 1; 'muster cordon' keeps new ranks from a host")
			}
			if f.cpus == 0 && cmd.Flags().Changed("cpus") {
				return parse.Usagef("--cpus 0: give more, or omit the flag to offer the processors of this machine")
			}
			if f.memory == 0 && cmd.Flags().Changed("memory") {
				return parse.Usagef("--memory 0: give more, or omit the flag to offer the memory of this machine")
			}
			return f.run(cmd.Context(), c, cmd.InOrStdin(), cmd.ErrOrStderr())
		},
	}
	flagdef.Names(cmd, &f.worlds, "world", nil, "run ranks of this world only; may be repeated (default: all worlds)")
	flagdef.Path(cmd, &f.login, "login", "",
		"invitation of 'muster access add', its file, or -; needed once, since the agent keeps its token in --state-dir")
	flagdef.Text(cmd, &f.user, "user", "",
		"user that programs run as, by name or as UID:GID,GID…, for an agent of root (default: that of the agent)")
	flagdef.Uint32(cmd, &f.slots, "slots", 0,
		"number of ranks to run at once (default: that of the devices, not counting ranks with --gpus 0; "+
			"without devices that of the processors; with --world, no limit)")
	flagdef.ListOf(parse.ReadDevices)(cmd, &f.devices, "devices", "auto", "devices to give to ranks, such as 0-3 or 0,2, or none; "+
		"auto takes those in CUDA_VISIBLE_DEVICES, else all of NVIDIA's or AMD's")
	flagdef.Bool(cmd, &f.oneGPUList, "one-gpu-list", false,
		"list a rank's AMD GPUs only in CUDA_VISIBLE_DEVICES, and not in HIP_VISIBLE_DEVICES, so that its program can narrow the list")
	cmd.Flags().Var(&f.cpus, "cpus", "processors to offer to worlds with --cpus "+
		"(default: those of the machine or container; without --world, one less if it has more than 16)")
	cmd.Flags().Var(&f.memory, "memory", "memory to offer to worlds with --memory, such as 500G "+
		"(default: that of the machine or container; without --world, less 5 % and at least 256M)")
	flagdef.Text(cmd, &f.check, "check", "", "shell command that must succeed before ranks are started; if it fails, the host is cordoned")
	f.registerHealth(cmd)
	flagdef.Bool(cmd, &f.stay, "stay", false, "with --world, wait until an ended world is created again")
	flagdef.Directory(cmd, &f.stateDir, "state-dir", DefaultStateDir(os.Getuid()),
		"directory for the agent's identity and running ranks; one for each agent of a machine")
	base.DescribeDefault(cmd, "state-dir",
		"/var/lib/muster/host for root, else muster/host in XDG_STATE_HOME or ~/.local/state")
	flagdef.Directory(cmd, &f.logDir, "log-dir", "", "directory for the output of ranks (default: STATE-DIR/logs)")
	f.logBound.register(cmd)
	flagdef.Directory(cmd, &f.uploadDir, "upload-dir", "", "directory on a local disk for the uploads of worlds "+
		"(default: STATE-DIR, and /var/lib for programs of other users)")
	f.images.register(cmd, "STATE-DIR")
	f.images.registerMounts(cmd)
	f.limits.register(cmd)
	flagdef.Duration(cmd, &f.keep, "keep", 2*time.Minute, "time that ranks run on without an agent before they are stopped")
	flagdef.Text(cmd, &f.machine, "machine", "", "name of this host, which no other one has (default: the host name of the machine)")
	flagdef.Labels(cmd, &f.labels, "label", nil, "label key=value of this host; may be repeated")
	flagdef.Bool(cmd, &f.takeOver, "take-over", false, "take the name of this host even if another agent still holds it")
	flagdef.Bool(cmd, &f.noExec, "no-exec", false, "refuse the commands of 'muster exec'")
	flagdef.Bool(cmd, new(bool), inheritsFlag, false, "") // An upgrading agent probes for this flag.
	_ = cmd.Flags().MarkHidden(inheritsFlag)
	flagdef.Choice(cmd, &f.orphan, "orphan", "cluster",
		"policy for ranks when no leader can be reached: cluster (use the cluster's settings), continue, or stop")
	flagdef.Duration(cmd, &f.orphanTimeout, "orphan-timeout", 2*time.Minute,
		"time after the end of the lease until --orphan stop takes effect")
	f.register(cmd, "info", "time for ranks to exit when this agent stops them by itself, as after SIGTERM; "+
		"unlike --grace of a world, it does not apply to stops by the cluster (default: the world's)")
	return cmd
}

func (f *hostFlags) run(ctx context.Context, c *base.Globals, in io.Reader, log io.Writer) error {
	daemon.SurviveBrokenPipes()
	// After an upgrade by SIGHUP, this process still has the exec sessions and the children of the
	// previous agent. Both must be taken over before it starts any child.
	inherited := agent.Inherit()
	if os.Getenv(replacedVariable) != "" {
		keeper.ReapInherited()
	}
	hangups := catchHangups(!f.isReserved())
	service := daemon.TakeSystemd()
	// The flags are checked first, so that a wrong one does not use up an invitation.
	if _, err := f.config(nil, io.Discard); err != nil {
		return err
	}
	state, err := statedir.Open(f.stateDir)
	if err != nil {
		return err
	}
	defer state.Close()
	endAwait := service.Await("waiting for a leader, to log in") // This averts systemd's start timeout.
	muster, err := f.client(ctx, c, state.HasRanks(), in, log)
	endAwait()
	if err != nil {
		return err
	}
	defer muster.Close()
	cfg, err := f.config(muster.Servers(), log)
	if err != nil {
		return err
	}
	cfg.State = state
	cfg.Client = muster
	cfg.Insecure = c.Access.Insecure
	cfg.Inherited = inherited
	if err := f.isolatePrograms(c, &cfg); err != nil {
		return err
	}
	restoreTimers := daemon.RelaxTimers() // Set the timer slack before any thread can hang on a mount.
	running, err := agent.New(cfg)
	if err != nil {
		return err
	}
	stopSupervising := service.Supervise(ctx, cfg.Logger, running.Status)
	defer stopSupervising()
	go daemon.TuneGarbage(ctx, daemon.AgentGarbage)
	go func() {
		runtime.LockOSThread() // the next agent and its programs inherit the timer slack of this thread
		defer runtime.UnlockOSThread()
		restoreTimers()
		replaceOnHangup(ctx, hangups, running, service, cfg.Logger)
	}()
	return running.Run(ctx, daemon.SecondInterrupt())
}
