package serve

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/host/uploads"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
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
	flagdef.Bool(cmd, new(bool), inheritsFlag, false, "")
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
	loggedIn := service.Await("waiting for a leader, to log in")
	muster, err := f.client(ctx, c, state.HasRanks(), in, log)
	loggedIn()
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
	if err := f.separate(c, &cfg); err != nil {
		return err
	}
	restoreTimers := daemon.RelaxTimers() // before any thread can hang on a mount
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

// replacedVariable says that this agent has replaced an earlier one in its process. That one
// ignored SIGHUP in the end, so that a second one does not end the process before catchHangups.
const replacedVariable = "MUSTER_AGENT_REPLACED"

// catchHangups overrides nohup on a host of the pool, which needs the signal for its upgrades. The
// signal never ends an agent, so the agent still outlives its terminal.
func catchHangups(ofPool bool) chan os.Signal {
	hangups := make(chan os.Signal, 1)
	if ofPool || os.Getenv(replacedVariable) != "" {
		_ = os.Unsetenv(replacedVariable) // programs inherit the rest
		signal.Notify(hangups, syscall.SIGHUP)
	} else {
		daemon.Notify(hangups, syscall.SIGHUP)
	}
	return hangups
}

// replaceOnHangup replaces this process by the binary on disk at SIGHUP. The new agent takes over
// the ranks of this one. After ctx has ended, the agent is leaving and stays as it is.
func replaceOnHangup(ctx context.Context, hangups chan os.Signal, running *agent.Agent, service *daemon.Systemd, log hclog.Logger) {
	binary, err := os.Executable() // This comes first, since a file that was replaced has no path.
	if err != nil {
		log.Error("SIGHUP will have no effect", "error", err)
	}
	if signal.Ignored(syscall.SIGHUP) {
		log.Warn("SIGHUP will not upgrade this agent: it was started with that signal ignored; start it with setsid instead of nohup")
	}
	for range hangups {
		if daemon.ComesWithStop(ctx) {
			return
		}
		if err := running.CheckHandover(); err != nil {
			log.Error("not replacing this agent; it goes on", "error", err)
			continue
		}
		log.Info("replacing this agent by the binary on disk", "path", binary)
		signal.Ignore(syscall.SIGHUP)
		running.Release()
		commands, takeBack := running.Bequeath(func() bool { return inheritsCommands(ctx, binary) })
		env := slices.Concat(os.Environ(), service.Variables, commands, []string{replacedVariable + "=yes"})
		err := syscall.Exec(binary, os.Args, env) // It returns only if it fails.
		takeBack()
		signal.Notify(hangups, syscall.SIGHUP)
		log.Error("replacing this agent failed; it goes on", "error", err)
	}
}

// inheritsFlag has no effect. A binary that accepts it calls agent.Inherit. An older one would keep
// the files of commands open for ever, and leak them to the programs of other users.
const inheritsFlag = "inherits-commands"

// inheritsCommands reports whether a binary accepts inheritsFlag.
func inheritsCommands(ctx context.Context, binary string) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return exec.CommandContext(ctx, binary, "host", "--"+inheritsFlag, "--help").Run() == nil
}

// config returns the configuration of the agent. Its errors name the wrong flag.
func (f *hostFlags) config(servers []string, log io.Writer) (cfg agent.Config, err error) {
	if err := f.checkWorlds(); err != nil {
		return cfg, err
	}
	if f.keep < 0 {
		return cfg, parse.Usagef("--keep %v: give 0 or more", f.keep)
	}
	if err := f.checkHealth(); err != nil {
		return cfg, err
	}
	labels, err := parse.Labels("--label", f.labels)
	if err != nil {
		return cfg, err
	}
	if err := f.makeDirsAbsolute(); err != nil {
		return cfg, err
	}
	cfg, err = f.agentFlags.config("host", f.machine, servers, log)
	if err != nil {
		return cfg, err
	}
	cfg.Output, err = f.logBound.logs(f.logDir)
	if err != nil {
		return cfg, err
	}
	cfg.UploadDir, err = f.resolveUploadDir(cfg.Logger)
	if err != nil {
		return cfg, err
	}
	cfg.Images, err = f.images.engine(f.stateDir)
	if err != nil {
		return cfg, err
	}
	cfg.Confinement, err = f.limits.confinement()
	if err != nil {
		return cfg, err
	}
	cfg.LogBytes = f.logBytes
	cfg.Keep = f.keep
	cfg.AllowExec = !f.noExec
	cfg.Check, cfg.CheckEvery = f.check, f.checkEvery
	cfg.TakeOver = f.takeOver
	cfg.Stay = f.stay
	cfg.Offer = f.offer()
	if cfg.Offer.Slots > maxSlots {
		return cfg, parse.Usagef("--slots %d: give at most %d", cfg.Offer.Slots, maxSlots)
	}
	if err := f.checkDevices(cfg.Offer.Devices, cfg.Logger); err != nil {
		return cfg, err
	}
	cfg.Allowance = fsm.Allowance(hardware.WithCapacity(cfg.Offer))
	f.warnOfExcess(cfg.Offer, cfg.Logger)
	cfg.Labels = make(map[string]string, len(labels))
	for _, l := range labels {
		cfg.Labels[l.Key] = l.Value
	}
	cfg.OrphanTimeout, err = f.parseOrphan()
	return cfg, err
}

// isReserved reports whether the host serves only the worlds of --world, and not the pool.
func (f *hostFlags) isReserved() bool { return len(f.worlds) > 0 }

// checkWorlds checks --world and --stay.
func (f *hostFlags) checkWorlds() error {
	if err := base.CheckWorlds(nil, f.worlds); err != nil {
		return err
	}
	for i, w := range f.worlds {
		if slices.Contains(f.worlds[:i], w) {
			return parse.Usagef("--world %s is given twice", w)
		}
	}
	if f.stay && !f.isReserved() {
		return parse.Usagef("--stay is for a host with --world; without it a host always stays")
	}
	return nil
}

// makeDirsAbsolute completes --state-dir and --log-dir. By default, the logs are in the former.
func (f *hostFlags) makeDirsAbsolute() (err error) {
	f.stateDir, err = filepath.Abs(f.stateDir)
	if err != nil {
		return fmt.Errorf("--state-dir: %w", err)
	}
	if f.logDir == "" {
		f.logDir = filepath.Join(f.stateDir, "logs")
	}
	f.logDir, err = filepath.Abs(f.logDir)
	if err != nil {
		return fmt.Errorf("--log-dir: %w", err)
	}
	return nil
}

// checkDevices refuses devices that this machine lacks. It warns of devices that it cannot verify,
// unless --check is given.
func (f *hostFlags) checkDevices(devices []string, log hclog.Logger) error {
	list := strings.Join(devices, ",")
	checked, err := hardware.CheckDevices(devices)
	if err != nil {
		return parse.Usagef("cannot offer the devices %s: %v; name others with --devices", list, err)
	}
	if !checked && f.check == "" {
		log.Warn("cannot verify that this machine has the devices; give a command that does with --check", "devices", list)
	}
	return nil
}

// warnOfExcess warns if an offer exceeds the processors or the memory of this machine.
func (f *hostFlags) warnOfExcess(offer *musterv1.HostSpec, log hclog.Logger) {
	// With --world, the agent checks the processors for each place instead.
	if err := hardware.CheckProcessors(offer.Slots); err != nil && !f.isReserved() {
		log.Warn("the slots outnumber the allowed processors", "reason", err)
	}
	if _, memory := hardware.Capacity(); offer.MemoryBytes > memory {
		log.Warn("--memory is more than this machine or container has, so the kernel may kill ranks",
			"has", render.MemoryText(memory))
	}
}

// resolveUploadDir returns the value of agent.Config.UploadDir.
func (f *hostFlags) resolveUploadDir(log hclog.Logger) (string, error) {
	if f.uploadDir == "" {
		return "", nil
	}
	dir, err := resolveDir("--upload-dir", f.uploadDir)
	if err != nil {
		return "", err
	}
	if err := uploads.CheckDir(dir, f.stateDir); err != nil && os.Geteuid() == 0 {
		log.Warn("programs of other users cannot get uploads on this host", "reason", err)
	}
	return dir, nil
}

// resolveDir returns the directory of a flag without links, which their owners could change later.
func resolveDir(flag, given string) (string, error) {
	dir, err := filepath.Abs(given)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	info, statErr := os.Stat(dir)
	if err != nil || statErr != nil || !info.IsDir() {
		return "", parse.Usagef("%s %s: give a directory that exists", flag, given)
	}
	return dir, nil
}

// maxSlots is the greatest number of ranks that a host may run at once.
const maxSlots = 4096

// offer returns what this host offers.
func (f *hostFlags) offer() *musterv1.HostSpec {
	offer := &musterv1.HostSpec{Slots: f.slots, Devices: hardware.ParseDevices(f.devices)}
	offer.MilliCpus, offer.MemoryBytes = uint32(f.cpus), uint64(f.memory)
	switch f.devices {
	case "auto":
		offer.Devices = hardware.Devices()
	case "none":
		offer.Devices = nil
	}
	for _, world := range f.worlds {
		offer.Worlds = append(offer.Worlds, &musterv1.ReservedWorld{World: world})
	}
	switch {
	case offer.Slots != 0: // --slots is given.
	case f.isReserved():
		offer.Slots = maxSlots
	case len(offer.Devices) > 0:
		offer.Slots = uint32(len(offer.Devices))
		offer.Features = []string{fsm.FeatureDefaultSlots}
	default:
		offer.Slots = uint32(runtime.NumCPU())
	}
	return offer
}

// parseOrphan returns the value of agent.Config.OrphanTimeout.
func (f *hostFlags) parseOrphan() (time.Duration, error) {
	switch f.orphan {
	case "cluster":
		return 0, nil
	case "continue":
		return -1, nil // never
	case "stop":
		if f.orphanTimeout <= 0 {
			return 0, parse.Usagef("--orphan-timeout %v: give a duration above 0", f.orphanTimeout)
		}
		return f.orphanTimeout, nil
	}
	return 0, parse.Usagef("--orphan %q: give cluster, continue or stop", f.orphan)
}
