package agent

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/collectives"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/host/scratch"
	"muster/cmd/internal/host/stacks"
	"muster/cmd/internal/sys/pythonpath"
	musterv1 "muster/proto/muster/v1"
)

// A run with Exec.WatchCollectives gets a Python hook that reports its collectives to the agent.
//
// A completed collective is a sign of life, except in a reported phase with a limit of its own. A
// program that writes no progress file enters phaseCollectives with its first collective:
//
//	collectives are  allowed silence
//	not yet steady   the longer of the start limit and the policy's usual limit
//	steady           the usual limit
//	finished         no limit, since a script may go on with other work
//
// The start has no limit either if the hook cannot see collectives, since none could end it.
//
// PyTorch has a timeout of its own, which ends the ranks that wait and spares the stuck one. A run
// reports that it nears that timeout whatever its limit is, so that the verdict comes in time.

const (
	phaseCollectives = "collectives"
	// maxParticipantBytes bounds the answer for one run, and maxWaits the Waits of a world.
	maxParticipantBytes = 44 << 10
	maxWaits            = 256
	// maxUnwatchedReasons is the most reasons for unwatched runs that the leader accepts per world.
	maxUnwatchedReasons = 8
	// timeoutAftermath is how long a run still counts as near its timeout after the wait has ended.
	// Gloo counts a failed collective as completed, and the verdict must last until the exit.
	timeoutAftermath = 10 * time.Second
)

// signs records the completed collectives of a run, which count as signs of life.
type signs struct {
	collectives.Life
	last    time.Time
	longest time.Duration // the longest gap between two signs
	// nearedTimeout is when a wait was last near PyTorch's timeout; zero after the aftermath.
	nearedTimeout time.Time
}

// endStart reports whether the limit of the start is over for a program that reports nothing.
func (s signs) endStart() bool { return s.haveCome() || s.IsBlind }

func (s signs) haveCome() bool { return !s.last.IsZero() }

func collectivesSocket(progress string) string {
	return filepath.Join(agentsDir(progress), "collectives")
}

// signsMark returns the path of an empty file that marks a run as past its start phase. Without the
// mark, the next agent would apply the start limit to a program that has finished training.
func signsMark(progress string) string { return collectivesSocket(progress) + ".began" }

func (r *run) hasMarkedSigns() bool {
	_, err := r.machine().Stat(signsMark(r.progress.path))
	return err == nil
}

func (r *run) markSigns() {
	_ = r.machine().WriteStart(signsMark(r.progress.path), nil) // the next collective also shows it
}

// hookCollectives gives a program the hook, if its world wants that. If the hook cannot be written,
// the program runs without it.
func (s *rankStart) hookCollectives() error {
	spec, order, progress := &s.spec, s.order, s.progress
	if !order.GetExec().GetWatchCollectives() || progress == "" {
		return nil
	}
	dir := filepath.Join(agentsDir(progress), "hook")
	if order.Exec.Standby { // the path must outlast this run, since a parked process uses it
		dir = cmp.Or(scratch.ScriptDir(spec.Scratch), dir)
		if spec.TempDir != "" {
			dir = filepath.Dir(spec.TempDir)
		}
	}
	hook := filepath.Join(dir, collectives.ArchiveName)
	if err := s.agent.machine.WritePrivate(hook, collectives.Archive(), spec.User); err != nil {
		s.agent.logOf(s.rank).Warn("the collectives of a rank are not watched, since its hook cannot be written", "error", err)
		return nil
	}
	pythonPath := ""
	for _, pair := range spec.Env {
		if value, found := strings.CutPrefix(pair, "PYTHONPATH="); found {
			pythonPath = value
		}
	}
	spec.Env = append(rankenv.Delete(spec.Env, "PYTHONPATH", collectives.SocketVariable),
		"PYTHONPATH="+pythonpath.WithHook(pythonPath, hook), collectives.SocketVariable+"="+collectivesSocket(progress))
	return nil
}

// watchCollectives serves the hooks of a run until it has ended, if its world wants that.
func (r *run) watchCollectives(isAdopted bool) {
	if !r.rank.Order.GetExec().GetWatchCollectives() || r.progress.path == "" {
		return
	}
	if isAdopted && r.hasMarkedSigns() {
		r.progress.signs.last = time.Now()
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.collectives = r.machine().WatchCollectives(ctx, collectivesSocket(r.progress.path), r.credential())
	go func() {
		<-r.done
		cancel()
	}()
}

func (r *run) redact(text string) string { return rankenv.Redact(text, r.rank.Order.GetExec()) }

// followCollectives reports whether a collective has ended the silence of a program. The cluster
// gets a report only if a stall or a warning changes. monitor.mu must be held.
func (r *run) followCollectives(now time.Time) (isAlive bool) {
	if r.collectives == nil {
		return false
	}
	p := &r.progress
	hadTrouble := p.stall != nil || p.overdue
	hadStarted := p.signs.endStart()
	isAlive = p.noteLife(r.collectives.Life(), r.rank.Order.GetHang(), now)
	if !hadStarted && p.signs.endStart() {
		go r.markSigns() // a disk must not hold up the monitor
	}
	hasNews := p.followTimeout(now)
	if p.overdue && p.startsUnseen() { // the warning names a limit that no longer applies
		p.overdue = false
		hasNews = true
	}
	hasRecovered := isAlive && hadTrouble
	if hasRecovered || hasNews {
		r.reportProgress()
	}
	return isAlive
}

// startsUnseen reports whether a program may have left its start without any sign of that.
func (p *progress) startsUnseen() bool { return p.phase == phaseStart && p.signs.IsBlind }

func (p *progress) nearsTimeout() bool { return !p.signs.nearedTimeout.IsZero() }

// followTimeout returns whether nearsTimeout has changed.
func (p *progress) followTimeout(now time.Time) (hasChanged bool) {
	before := p.nearsTimeout()
	hasReported := p.wrote && p.since.After(p.signs.nearedTimeout)
	switch {
	case p.signs.NearsTimeout:
		p.signs.nearedTimeout = now
	case hasReported || now.Sub(p.signs.nearedTimeout) >= timeoutAftermath:
		p.signs.nearedTimeout = time.Time{}
	}
	return p.nearsTimeout() != before
}

// noteLife returns whether a collective has completed that counts as a sign of life.
func (p *progress) noteLife(life collectives.Life, hang *musterv1.HangPolicy, now time.Time) (isAlive bool) {
	before := p.signs
	p.signs.Life = life
	begins := life.IsActive && !before.IsActive // also under a new agent
	if life.Signs == before.Signs && !begins {
		// Without a start limit, only a wait inside a collective counts as silence at this stage.
		isPreparing := life.IsActive && !life.IsSteady && !life.IsWaiting
		if isPreparing && !p.wrote && ownLimit(hang, phaseStart) == 0 {
			p.signs.last = now
		}
		return false
	}
	if !p.wrote {
		p.phase = phaseCollectives
		p.since = now
	} else if ownLimit(hang, p.phase) != 0 {
		return false
	}
	if before.IsActive && before.haveCome() {
		p.signs.longest = max(before.longest, now.Sub(before.last))
	}
	p.signs.last, p.storage.lastSign = now, now
	p.stall = nil
	p.overdue = false
	return true
}

// limitOfCollectives is the limit of a program that has no other signs of life.
func (p *progress) limitOfCollectives(hang *musterv1.HangPolicy) time.Duration {
	after := time.Duration(hang.GetAfterNs())
	switch {
	case !p.signs.IsActive || after == 0:
		return 0
	case !p.signs.IsSteady:
		return max(after, ownLimit(hang, phaseStart))
	case after < 0: // the policy is automatic
		return autoLimit(p.signs.longest)
	}
	return after
}

// ownLimit returns the limit that a policy names for a phase; else 0.
func ownLimit(hang *musterv1.HangPolicy, phase string) time.Duration {
	for _, limit := range hang.GetPhases() {
		if limit.GetPhase() == phase {
			return time.Duration(limit.GetAfterNs())
		}
	}
	return 0
}

// lastSign returns when a program has last reported progress, or completed a collective.
func (p *progress) lastSign() time.Time {
	if p.signs.last.After(p.since) {
		return p.signs.last
	}
	return p.since
}

// sampleCollectives adds the waits of a run to the usage of its world, or why it has none.
func (r *run) sampleCollectives(w *musterv1.HostUsage_World) {
	if r.collectives == nil {
		return
	}
	if reason := r.collectives.Unwatched(r.redact); reason != "" {
		if r.collectives.Life().IsBlind && ownLimit(r.rank.Order.GetHang(), phaseStart) != 0 {
			reason += "; start= of --hang-after does not apply to such a rank"
		}
		addUnwatched(w, reason, r.rank.Number)
	}
	for _, waits := range r.collectives.Waits() {
		if len(w.Waits) < maxWaits {
			waits.Order = r.rank.Number
			w.Waits = append(w.Waits, waits)
		}
	}
}

func addUnwatched(w *musterv1.HostUsage_World, reason string, order uint64) {
	for _, known := range w.Unwatched {
		if known.Reason == reason {
			known.Orders = append(known.Orders, order)
			return
		}
	}
	if len(w.Unwatched) < maxUnwatchedReasons {
		w.Unwatched = append(w.Unwatched, &musterv1.HostUsage_Unwatched{Reason: reason, Orders: []uint64{order}})
	}
}

// participants describes each process of a run that takes part in collectives. It inspects the
// processes whose hooks do not answer.
func (a *Agent) participants(ctx context.Context, of *musterv1.OutputRun) (*musterv1.HostOutput, error) {
	one := a.run(of.GetOrder())
	if one == nil {
		return nil, errors.New("the program does not run")
	}
	if one.collectives == nil {
		return &musterv1.HostOutput{}, nil
	}
	all := one.collectives.Participants(ctx, one.redact, func(pid int, p *musterv1.Participant) {
		p.Silence = "did not answer"
		if slices.Contains(machine.Processes(one.program)[0], pid) { // other processes of the user can connect too
			snapshot := stacks.Inspect([][]int{{pid}})[0]
			p.Silence = snapshot.Silence()
			p.Stack = one.stackReader().Describe(ctx, snapshot)
		}
	})
	answer := &musterv1.HostOutput{Participants: all}
	// If the answer is too large, drop the stacks of waiting processes first: they explain least.
	waits := func(p *musterv1.Participant) bool {
		return slices.ContainsFunc(p.Groups, func(g *musterv1.Participant_Group) bool { return g.Pending != nil })
	}
	slices.SortStableFunc(all, func(a, b *musterv1.Participant) int { return compareBool(waits(a), waits(b)) })
	for _, p := range all {
		if proto.Size(answer) > maxParticipantBytes {
			p.Stack = ""
		}
	}
	if proto.Size(answer) > maxParticipantBytes {
		return nil, errors.New("the program has too many process groups")
	}
	return answer, nil
}
