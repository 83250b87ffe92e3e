package system

import (
	"context"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/internal/diagnose"
)

// The leader draws the conclusions from watched collectives, and logs only those. At a stall it
// asks the hosts. Their waits come with their heartbeats. A new leader needs nothing of the last.

const (
	// verdictPoll is how often the leader checks whether the verdict on a stall is due.
	verdictPoll = 100 * time.Millisecond
	// slowSurveyInterval is that of the agents' samples.
	slowSurveyInterval = 5 * time.Second
)

// participants is output.Service.Participants.
type participants = func(context.Context, *musterv1.WorldRecord, func(*musterv1.OutputRun, *musterv1.Participant))

// AskHostsThrough sets how the leader learns the participants of a stalled world. Without it,
// stalls get no verdict. Call it before Lead.
func (s *System) AskHostsThrough(ask participants) { s.participants = ask }

// stalls has the worlds whose stalls may need a verdict.
type stalls struct {
	ask  participants
	news chan struct{}
	// due has their generations, and judged those for which a goroutine asks the hosts.
	due, judged sync.Map
	// unannounced has the generations of all stalled worlds until announceHang is done with them.
	unannounced sync.Map
}

// note picks the stalls among some timers. It does not block.
func (s *stalls) note(timers ...fsm.Timer) {
	for _, t := range timers {
		if t.Kind != fsm.TimerStall {
			continue
		}
		s.unannounced.Store(t.ID, nil)
		if s.ask == nil {
			continue
		}
		s.due.Store(t.ID, nil)
		select {
		case s.news <- struct{}{}:
		default:
		}
	}
}

// followStalls gives the verdicts until ctx ends.
func (l *leadership) followStalls(ctx context.Context) {
	var judging sync.WaitGroup
	defer judging.Wait()
	for ctx.Err() == nil {
		var again <-chan time.Time
		for generation := range l.stalls.due.Range {
			again = time.After(verdictPoll)
			w := l.worldForVerdict(generation.(uint64))
			if w == nil {
				continue
			}
			if _, isJudged := l.stalls.judged.LoadOrStore(generation, nil); !isJudged {
				judging.Go(func() {
					defer l.stalls.judged.Delete(generation)
					l.judge(ctx, w)
				})
			}
		}
		select {
		case <-ctx.Done():
		case <-l.stalls.news:
		case <-again:
		}
	}
}

// worldForVerdict returns nil unless the verdict is due now. It forgets a world that awaits none.
func (l *leadership) worldForVerdict(generation uint64) (w *musterv1.WorldRecord) {
	var fromNs int64
	l.state.Read(func(s *fsm.State) {
		if w, fromNs = s.AwaitsVerdict(generation); w == nil {
			l.stalls.due.Delete(generation) // with the lock, so that no new stall is lost
		}
	})
	if l.clock.NowNs() < fromNs {
		return nil
	}
	return w
}

func (l *leadership) judge(ctx context.Context, w *musterv1.WorldRecord) {
	stall := diagnose.Stall{
		Reported: w.Stalled.GetProgress().GetProc().GetRank(), IsPrivate: w.Spec.GetPrivate(),
		For:     time.Duration(l.clock.NowNs() - w.Stalled.SinceNs).Truncate(time.Second),
		IsEarly: w.Stalled.GetProgress().GetStall() == nil,
	}
	l.stalls.ask(ctx, w, func(run *musterv1.OutputRun, p *musterv1.Participant) {
		stall.Processes = append(stall.Processes, &diagnose.Process{Participant: p, WorldRank: run.Rank, Machine: run.Machine})
	})
	l.proposeFinding(ctx, w, &musterv1.CollectiveFinding{Verdict: stall.Verdict(), StallNs: w.Stalled.FirstNs})
	clock.Sleep(ctx, time.Second) // before the next try, if the log has refused it
}

func (l *leadership) proposeFinding(ctx context.Context, w *musterv1.WorldRecord, f *musterv1.CollectiveFinding) {
	f.Generation, f.Attempt = w.Generation, w.Attempt
	// After an error the state still lacks the finding, so it is made again.
	_, _ = l.term.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_CollectiveFinding{CollectiveFinding: f}})
}

// followSlowRanks surveys the waits of all watched worlds until ctx ends.
func (l *leadership) followSlowRanks(ctx context.Context) {
	var trends slowTrends
	for clock.Sleep(ctx, slowSurveyInterval) {
		trends = l.surveyWaits(ctx, trends)
	}
}

// slowTrends has the trend of each attempt, by the generation and its AttemptNumber.
type slowTrends map[[2]uint64]diagnose.Trend

func (l *leadership) surveyWaits(ctx context.Context, earlier slowTrends) slowTrends {
	trends := slowTrends{}
	for _, w := range fsm.WatchedWorlds(l.state.Read) {
		if w.Stalled != nil {
			continue
		}
		attempt := [2]uint64{w.Generation, w.AttemptNumber}
		trend := earlier[attempt]
		slow, host := l.slowRankOf(w.World)
		if trend.Add(slow, host, w.Slow) {
			l.proposeFinding(ctx, w, &musterv1.CollectiveFinding{Slow: slow})
		}
		trends[attempt] = trend
	}
	return trends
}

// slowRankOf returns the slow rank by the last samples, and the number of its host. The state names
// the host of each run, so no other one can speak for it.
func (l *leadership) slowRankOf(world string) (slow *musterv1.SlowRank, host uint32) {
	var samples []diagnose.Sample
	for from, more := uint32(0), true; more; more = from != 0 {
		var programs []fsm.Program
		l.state.Read(func(s *fsm.State) { programs, from = s.Programs(world, from) })
		for _, p := range programs {
			for _, waits := range l.waitsOn(p.Host, world) {
				if waits.Order == p.Order {
					samples = append(samples, diagnose.Sample{Waits: waits, WorldRank: p.Rank})
				}
			}
		}
	}
	slow = diagnose.Slowest(samples)
	l.state.Read(func(s *fsm.State) { host = s.HostOf(&musterv1.ProcRef{World: world, Rank: slow.GetRank()}).GetRank() })
	return slow, host
}

func (l *leadership) waitsOn(host *musterv1.ProcRef, world string) []*musterv1.Waits {
	for _, w := range l.sessions.Usage(host).GetWorlds() {
		if w.World == world {
			return w.Waits
		}
	}
	return nil
}
