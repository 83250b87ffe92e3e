package serve

import (
	"cmp"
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
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/parse"
)

type hostFlags struct {
	agentFlags
	worlds         []string
	slots          uint32
	devices        string
	cpus           parse.CPUs
	memory         parse.Memory
	check          string
	checkEvery     time.Duration
	stay           bool
	stateDir       string
	uploadDir      string
	separateOwners bool
	logBound       logBoundFlag
	limits         confinementFlags
	keep           time.Duration
	keepIsGiven    bool
	machine        string
	login, user    string
	labels         []string
	takeOver       bool
	noExec         bool
	loginNode      bool
	loginLifetime  time.Duration
	orphan         string
	orphanTimeout  time.Duration
}

func NewHost(c *base.Globals) *cobra.Command { return (&hostFlags{}).command(c) }

// HostFlags returns a command with the agent's flags, and a check of their values. The check does
// not look at the machine, so the agent may still reject them.
func HostFlags() (cmd *cobra.Command, check func() error) {
	f := &hostFlags{}
	cmd = f.command(&base.Globals{})
	return cmd, func() error {
		_, labelErr := parse.Labels("--label", f.labels)
		_, orphanErr := f.parseOrphan()
		return cmp.Or(f.checkLoginNode(cmd), f.checkOffer(cmd), f.checkWorlds(), f.checkHealth(), labelErr, orphanErr)
	}
}

func (f *hostFlags) command(c *base.Globals) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "host",
		Short: "Run the agent that makes this machine a host",
		Long: `Run the agent that makes this machine a host of the cluster. The agent starts and supervises ranks
on this machine. By default, the host runs ranks of any world. Use --world to restrict it to
specific worlds.

Ranks keep running when their agent goes away. After a crash or an upgrade, start the agent again
with the same --state-dir. It then takes over the running programs, even if the host's name has
changed. An agent with a new --state-dir stops those programs before it starts new ones. On SIGHUP,
the agent replaces itself with the binary on disk. On SIGQUIT, which 'systemctl restart' sends, it
exits and leaves its ranks to the next agent.

With --world, the agent exits when the specified worlds have ended. The exit code is 0 if they all
completed or were stopped, and 1 if any of them failed.

A root agent with --user also lets the Unix users of this machine log in, if 'muster access group'
has a rule for them, and the agent has the cluster's secret or an identity with --logins.

On SIGTERM or Ctrl-C, the agent stops its ranks before it exits. Press Ctrl-C twice to kill them
immediately.`,
		Example: `  muster host
  muster host --label rack=b --check "nvidia-smi -L"
  muster host --machine node-a --slots 2 --advertise 10.0.0.1 --state-dir /var/lib/muster/a
  muster host --world train`,
		Args:    cobra.NoArgs,
		PreRunE: needsLinux,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmp.Or(f.checkLoginNode(cmd), f.checkOffer(cmd)); err != nil {
				return err
			}
			if f.loginNode {
				return f.runLoginNode(cmd.Context(), c, cmd.InOrStdin(), cmd.ErrOrStderr())
			}
			f.keepIsGiven = cmd.Flags().Changed("keep")
			return f.run(cmd.Context(), c, cmd.InOrStdin(), cmd.ErrOrStderr())
		},
	}
	flagdef.Names(cmd, &f.worlds, "world", nil, "world to reserve this host for; may be repeated (default: all worlds)")
	flagdef.Path(cmd, &f.login, "login", "",
		"invitation from 'muster access add', a file that contains it, or - for stdin; "+
			"required only once, because the agent stores its token in --state-dir")
	flagdef.Text(cmd, &f.user, "user", "",
		"user that a root agent runs programs as, either a name or UID:GID,GID…; name the agent's own user to share that account "+
			"(default: the agent's user, but only for the jobs of administrators and of the agent's own identity)")
	flagdef.Bool(cmd, &f.separateOwners, "separate-owners", true,
		"with --user, run the jobs of each owner who has no Unix user under a user ID that the cluster assigns")
	flagdef.Uint32(cmd, &f.slots, "slots", 0,
		"maximum number of concurrent ranks (default: one per GPU, not counting ranks with --gpus 0; one per CPU on a host without GPUs; "+
			"unlimited with --world)")
	flagdef.ListOf(parse.ReadDevices)(cmd, &f.devices, "devices", "auto",
		"devices to assign to ranks, such as 0-3 or 0,2, or none; "+
			"auto uses the GPUs in CUDA_VISIBLE_DEVICES, or otherwise all NVIDIA or AMD GPUs")
	flagdef.Bool(cmd, &f.oneGPUList, "one-gpu-list", true,
		"list a rank's AMD GPUs only in CUDA_VISIBLE_DEVICES, not in HIP_VISIBLE_DEVICES, so that the program can select a subset of them")
	cmd.Flags().Var(&f.cpus, "cpus",
		"number of CPUs available to worlds that request --cpus (default: all CPUs of the machine or container; "+
			"without --world, one is held back if there are more than 16)")
	cmd.Flags().Var(&f.memory, "memory",
		"memory available to worlds that request --memory, such as 500G (default: all memory of the machine or container; "+
			"without --world, 5% is held back, but at least 256M)")
	flagdef.Text(cmd, &f.check, "check", "", "shell command that must succeed before ranks are started; if it fails, the host is cordoned")
	f.registerHealth(cmd)
	flagdef.Bool(cmd, &f.stay, "stay", false, "with --world, keep running after a world ends, and wait for it to be created again")
	flagdef.Directory(cmd, &f.stateDir, "state-dir", DefaultStateDir(os.Getuid()),
		"directory where the agent stores its identity and the state of running ranks; each agent on a machine requires its own")
	base.DescribeDefault(cmd, "state-dir",
		"/var/lib/muster/host for root, otherwise muster/host in XDG_STATE_HOME or ~/.local/state")
	flagdef.Directory(cmd, &f.logDir, "log-dir", "", "directory for the output of ranks (default: STATE-DIR/logs)")
	f.logBound.register(cmd)
	flagdef.Directory(cmd, &f.uploadDir, "upload-dir", "",
		"directory on a local disk for uploaded files and the homes of --separate-owners "+
			"(default: STATE-DIR, or /var/lib for programs that run as other users)")
	f.images.register(cmd, "STATE-DIR")
	f.images.registerMounts(cmd)
	f.limits.register(cmd)
	flagdef.Duration(cmd, &f.keep, "keep", 2*time.Minute,
		"time that ranks are kept without an agent before they are stopped; the default counts from the end of their job's wait for this host")
	flagdef.Text(cmd, &f.machine, "machine", "", "unique name of this host (default: the machine's host name)")
	flagdef.Labels(cmd, &f.labels, "label", nil, "label for this host, as key=value; may be repeated")
	flagdef.Bool(cmd, &f.takeOver, "take-over", false, "take over this host's name even if another agent is still using it")
	flagdef.Bool(cmd, &f.noExec, "no-exec", false, "reject commands from 'muster exec'")
	flagdef.Bool(cmd, &f.loginNode, "login-node", false, "only let this machine's Unix users log in; do not join the pool or run jobs")
	flagdef.Duration(cmd, &f.loginLifetime, lifetimeFlag, 0, "")
	_ = cmd.Flags().MarkHidden(lifetimeFlag)
	flagdef.Bool(cmd, new(bool), inheritsFlag, false, "") // An upgrading agent probes for this flag.
	_ = cmd.Flags().MarkHidden(inheritsFlag)
	flagdef.Choice(cmd, &f.orphan, "orphan", "cluster",
		"policy for ranks when no leader can be reached: cluster (use the cluster's settings), continue (never pause or stop them), or stop")
	flagdef.Duration(cmd, &f.orphanTimeout, "orphan-timeout", 2*time.Minute,
		"time to wait after the lease expires before --orphan stop takes effect")
	f.register(cmd, "info", "time that ranks have to exit when the agent itself stops them, for example after SIGTERM; "+
		"unlike a world's --grace, it does not apply when the cluster stops them (default: the world's grace period)")
	return cmd
}

// checkOffer rejects a host that would offer nothing.
func (f *hostFlags) checkOffer(cmd *cobra.Command) error {
	if f.slots == 0 && cmd.Flags().Changed("slots") {
		return parse.Usagef("--slots 0: give at least 1; to stop scheduling on a host, use 'muster cordon'")
	}
	if f.cpus == 0 && cmd.Flags().Changed("cpus") {
		return parse.Usagef("--cpus 0: give more than 0, or omit the flag to offer this machine's CPUs")
	}
	if f.memory == 0 && cmd.Flags().Changed("memory") {
		return parse.Usagef("--memory 0: give more than 0, or omit the flag to offer this machine's memory")
	}
	return nil
}

func (f *hostFlags) run(ctx context.Context, c *base.Globals, in io.Reader, log io.Writer) error {
	daemon.SurviveBrokenPipes()
	// After an upgrade by SIGHUP, this process still has the exec sessions and the children of the
	// previous agent. Both must be taken over before it starts any child.
	inherited := agent.Inherit()
	replaced := os.Getenv(replacedVariable)
	if replaced != "" {
		keeper.ReapInherited()
	}
	knownGPUs := gpu.Count() // This comes before the offer, so that no later GPU is missed.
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
	muster, err := f.awaitClient(ctx, c, service, state.HasRanks(), in, log)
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
	setBootGrace(&cfg, service, replaced)
	if err := f.isolatePrograms(c, &cfg); err != nil {
		return err
	}
	restoreTimers := daemon.RelaxTimers() // Set the timer slack before any thread can hang on a mount.
	running, err := agent.New(cfg)
	if err != nil {
		return err
	}
	exitOnRestart(running, service, cfg.Logger)
	stopSupervising := service.Supervise(ctx, cfg.Logger, running.Status)
	defer stopSupervising()
	if cfg.User != nil && mayVouch(c) { // Without --user, programs could read the agent's credential.
		loginsCtx, stopLogins := context.WithCancel(context.WithoutCancel(ctx)) // Ranks may submit during their grace period.
		defer stopLogins()
		go f.newLogins(muster, cfg.User, cfg.Logger).Run(loginsCtx)
	}
	go daemon.TuneGarbage(ctx, daemon.AgentGarbage)
	if f.devices != "none" {
		go reloadForNewGPUs(ctx, knownGPUs, running, hangups, cfg.Logger)
	}
	go func() {
		runtime.LockOSThread() // the next agent and its programs inherit the timer slack of this thread
		defer runtime.UnlockOSThread()
		restoreTimers()
		replaceOnHangup(ctx, hangups, running, service, cfg.Logger)
	}()
	return running.Run(ctx, daemon.SecondInterrupt())
}
