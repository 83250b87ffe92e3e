package specflags

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

// Restart determines what follows when ranks fail, hosts are lost or programs hang.
type Restart struct {
	restart, backoff, giveUpOn string
	maxRestarts                uint32
	window                     time.Duration
	replaceAfter, finishWithin time.Duration
	hangAfter, onHang          string
	stopSignal                 string
	standby, watchCollectives  bool

	requeue     bool                    // declared by World, since `muster run` has no queue
	restartsJob bool                    // the role has "on-failure: restart-job"
	jobPolicy   *musterv1.RestartPolicy // how the job restarts; nil if maxRestarts alone describes that

	flags *pflag.FlagSet
}

func (f *Restart) Register(cmd *cobra.Command) {
	f.flags = cmd.Flags()
	flagdef.Choice(cmd, &f.restart, "restart", "never",
		"ranks to restart after a failure: never, rank (only the failed rank) or all",
		failuresHelp.At(10), ShortHelp.At(70), NotForShell.At(120), needsProgram)
	flagdef.Uint32(cmd, &f.maxRestarts, "max-restarts", 3,
		"maximum number of restarts after failures; "+
			"lost hosts do not count, and the count resets when the program progresses further than before",
		failuresHelp.At(20), NotForShell.At(130), needsProgram, needsRestart)
	flagdef.DurationOrNever(cmd, &f.window, "restart-window", 0,
		"period during which a restart counts toward --max-restarts, such as 24h (default: no limit)",
		failuresHelp.At(30), NotForShell.At(140), needsProgram, needsRestart)
	flagdef.Text(cmd, &f.backoff, "backoff", "1s-5m", "initial and maximum delay before a restart; the delay doubles with each restart",
		failuresHelp.At(40), NotForShell.At(150), needsProgram, needsRestart)
	flagdef.List(cmd, &f.giveUpOn, "give-up-on", "", "exit codes that fail the job without a restart, such as 2,64",
		failuresHelp.At(50), NotForShell.At(160), needsProgram, needsRestart)
	flagdef.Duration(cmd, &f.replaceAfter, "replace-after", 0,
		"time to wait for a lost host to return before the job fails or restarts without it "+
			"(default: 5m; with --restart, only until another host has room)",
		failuresHelp.At(110), needsProgram)
	flagdef.Duration(cmd, &f.finishWithin, "finish-within", 0,
		"time limit for the remaining ranks to complete after the first rank completes (default: no limit)",
		timeHelp.At(60), NotForShell.At(110), needsProgram)
	flagdef.ListOf(parse.ReadHangAfter)(cmd, &f.hangAfter, "hang-after", "",
		"time without progress after which a rank is considered hung, or auto; "+
			"phases can have their own limits, as in 5m,start=20m,save=30m",
		failuresHelp.At(90), NotForShell.At(190), needsProgram)
	flagdef.Choice(cmd, &f.onHang, "on-hang", "report", "action when a rank hangs: report or restart",
		failuresHelp.At(100), NotForShell.At(200), needsProgram)
	flagdef.Bool(cmd, &f.watchCollectives, "watch-collectives", false,
		"identify stuck and slow ranks in an unmodified PyTorch program; its collective operations count as progress for --hang-after",
		failuresHelp.At(105), NotForShell.At(205), needsProgram)
	flagdef.Text(cmd, &f.stopSignal, "stop-signal", "TERM", "signal that asks the program to exit",
		NotForShell.At(210), needsProgram)
	flagdef.Bool(cmd, &f.standby, "standby", false,
		"keep a spare Python process ready for each rank, with its libraries already imported, to take over at a restart; "+
			"the first restart is immediate unless you specify --backoff",
		failuresHelp.At(60), NotForShell.At(170), needsProgram)
}

// Apply checks the flags and adds them to the spec of a world.
func (f *Restart) Apply(spec *musterv1.WorldSpec) error {
	if spec.GetExec() == nil {
		return nil // Program.Exec has refused these flags
	}
	spec.Exec.WatchCollectives = f.watchCollectives
	err := f.applyPolicy(spec)
	if err != nil {
		return err
	}
	if f.standby {
		if spec.Restart == nil {
			return parse.Usagef("--standby needs --restart all or --restart rank")
		}
		spec.Exec.Standby = true
		spec.Restart.FirstAtOnce = !f.flags.Changed("backoff")
	}
	spec.Hang, err = f.hang(spec.Restart)
	if err != nil {
		return err
	}
	if err := f.applyWaits(spec); err != nil {
		return err
	}
	if f.flags.Changed("stop-signal") {
		spec.Exec.StopSignal, err = ParseStopSignal(f.stopSignal)
	}
	return err
}

// applyPolicy sets which ranks restart, and whether the world requeues. If only the job of a role
// restarts, flags such as --backoff tune those restarts, and the world gets no policy.
func (f *Restart) applyPolicy(spec *musterv1.WorldSpec) (err error) {
	choice := f.choice()
	f.restart = choice.Ranks() // --requeue without --restart implies "all"
	spec.Restart, err = f.policy()
	if err != nil {
		return err
	}
	if choice.IsContradictory() {
		return parse.Usagef("--requeue contradicts --restart %s, because a requeue restarts all ranks: "+
			"omit --restart, or set it to all", f.restart)
	}
	spec.Requeue = f.requeue
	// With restart-job, --max-restarts is meant for the restarts of the job.
	asksForRankRestarts := f.flags.Changed("max-restarts") && !f.restartsJob
	if choice.onlyRequeues() && !asksForRankRestarts {
		spec.Restart.MaxRestarts = 0 // with --requeue alone, a crash ends the job
	}
	if f.restart == "never" {
		if f.restartsJob && !f.clusterCanDeriveJobPolicy() {
			f.jobPolicy = spec.Restart
			f.jobPolicy.MaxRestarts = 0 // JobRestarts returns the number separately
		}
		spec.Restart = nil
	}
	return nil
}

// clusterCanDeriveJobPolicy reports whether the number of restarts alone describes how the job
// restarts.
func (f *Restart) clusterCanDeriveJobPolicy() bool {
	given := f.flags.Changed
	isTuned := given("backoff") || given("give-up-on") || given("restart-window")
	return f.maxRestarts != 0 && !isTuned
}

// applyWaits sets how long a world waits for a lost host, and for its last ranks to complete.
func (f *Restart) applyWaits(spec *musterv1.WorldSpec) error {
	if f.flags.Changed("replace-after") {
		if f.replaceAfter < 0 {
			return parse.Usagef("--replace-after %v: specify a duration, such as 30s", f.replaceAfter)
		}
		spec.ReplaceAfterNs = proto.Int64(int64(f.replaceAfter))
	}
	if f.flags.Changed("finish-within") {
		if f.finishWithin <= 0 {
			return parse.Usagef("--finish-within %v: give a duration above 0, such as 60s", f.finishWithin)
		}
		spec.FinishWithinNs = int64(f.finishWithin)
	}
	return nil
}

// ParseStopSignal parses the value of --stop-signal.
func ParseStopSignal(text string) (uint32, error) {
	signal := ParseSignal(text)
	if !signal.canBeCaught() {
		return 0, parse.Usagef("--stop-signal %q: specify the name of a signal that a program can handle, such as TERM or USR1", text)
	}
	return uint32(signal), nil
}

// policy returns the restart policy of the flags, or nil if neither ranks nor the job restart.
func (f *Restart) policy() (*musterv1.RestartPolicy, error) {
	p := &musterv1.RestartPolicy{MaxRestarts: f.maxRestarts, WindowNs: int64(f.window)}
	if f.window < 0 {
		return nil, parse.Usagef("--restart-window %v: specify a duration above 0, such as 24h, or unlimited", f.window)
	}
	switch f.restart {
	case "never":
		if f.restartsJob {
			break
		}
		if flag := needsRestart.FirstGiven(f.flags); flag != nil {
			return nil, parse.Usagef("--%s needs --restart all or --restart rank", flag.Name)
		}
		return nil, nil
	case "rank":
		p.Ranks = musterv1.RestartPolicy_RANKS_FAILED
	case "all":
		p.Ranks = musterv1.RestartPolicy_RANKS_ALL
	default:
		return nil, parse.Usagef("--restart %q: give never, rank or all", f.restart)
	}
	pause, limit, err := parse.Backoff(f.backoff)
	if err != nil {
		return nil, err
	}
	p.PauseNs, p.MaxPauseNs = int64(pause), int64(limit)
	p.GiveUpOn, err = parse.ExitCodes(f.giveUpOn)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// hang returns the policy of --hang-after and --on-hang, or nil without --hang-after.
func (f *Restart) hang(restart *musterv1.RestartPolicy) (*musterv1.HangPolicy, error) {
	switch {
	case f.onHang != "report" && f.onHang != "restart":
		return nil, parse.Usagef("--on-hang %q: use report or restart", f.onHang)
	case f.hangAfter == "" && f.flags.Changed("on-hang"):
		return nil, parse.Usagef("--on-hang needs --hang-after")
	case f.hangAfter == "":
		return nil, nil
	case f.onHang == "restart" && restart == nil && !f.restartsJob:
		return nil, parse.Usagef("--on-hang restart needs --restart all or --restart rank")
	}
	h, err := parse.HangAfter(f.hangAfter)
	if err != nil {
		return nil, err
	}
	h.Restart = f.onHang == "restart"
	return h, nil
}
