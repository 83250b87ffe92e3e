package system

import (
	"context"
	"crypto/rand"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/leases"
)

// This file connects the leases of callers (package leases) with the state. Each term has a new
// table of them, so no lease runs out while there is no leader.

// Attend serves a call of JobService.Attend. Call leave at its end. hungUp means that the caller
// has closed the call or lost its rights, and was not cut off.
func (s *System) Attend(owner string, q *musterv1.AttendRequest) (leave func(hungUp bool), _ error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	key := leases.Key{Owner: owner, ID: string(q.GetLease())}
	switch q.GetEnd() {
	case musterv1.AttendRequest_END_KILLED:
		l.leases.End(key, leases.Killed)
	case musterv1.AttendRequest_END_DONE:
		l.leases.End(key, leases.Done)
	}
	return l.leases.Hold(key), nil
}

// CallerHasGone reports whether the commands with a lease must end. Ask at least every other
// second, since the leader forgets a lease that nothing needs.
func (s *System) CallerHasGone(owner string, lease []byte) bool {
	l, err := s.admitted()
	if err != nil {
		return false
	}
	how, hasEnded := l.leases.Check(leases.Key{Owner: owner, ID: string(lease)}, true)
	return hasEnded || how == leases.Done
}

// whyAbandoned has the reason of a stop for each way in which a caller goes.
var whyAbandoned = map[leases.Parting]string{
	leases.CutOff: "its caller has gone: the servers have not heard from it for a minute",
	leases.HungUp: "its caller has gone: it was killed, or has lost its login",
	leases.Killed: "its caller has gone: it was killed",
	leases.Done:   "its caller has left",
}

// followLeases stops the jobs whose leases have ended, until ctx ends. The next round finds a job
// again whose stop has failed.
func (l *leadership) followLeases(ctx context.Context) {
	ticker := time.NewTicker(leases.Tick)
	defer ticker.Stop()
	for last := l.now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-l.leases.Deaths():
		case <-ticker.C:
			now := l.now()
			l.leases.Advance(now.Sub(last))
			last = now
		}
		var waits []func() (*musterv1.Outcome, error)
		for _, job := range l.leasedJobs() {
			how, hasEnded := l.leases.Check(leases.Key{Owner: job.Owner, ID: string(job.Lease)}, job.HasHosts)
			if hasEnded && len(waits) < maxObserved {
				waits = append(waits, l.term.Submit(ctx, stopByLeader(job, whyAbandoned[how])))
			}
		}
		for _, wait := range waits {
			_, _ = wait()
		}
	}
}

func (l *leadership) leasedJobs() (all []fsm.LeasedJob) {
	for from, more := uint64(0), true; more; more = from != 0 {
		var page []fsm.LeasedJob
		l.state.Read(func(s *fsm.State) { page, from = s.LeasedJobs(from) })
		all = append(all, page...)
	}
	return all
}

// stopByLeader returns the command that stops a job without its caller. A stop needs a caller with
// rights. The owner, who has those, has asked for this stop with the job itself.
func stopByLeader(job fsm.LeasedJob, reason string) *musterv1.Command {
	meta := &musterv1.RequestMeta{Id: make([]byte, 16)}
	rand.Read(meta.Id)
	c := &musterv1.Command{Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: "the leader"}}
	if job.IsWorld {
		c.Body = &musterv1.Command_Stop{Stop: &musterv1.StopRequest{
			Meta: meta, Worlds: []string{job.Name}, Generation: job.Generation, Reason: reason,
		}}
		return c
	}
	c.Body = &musterv1.Command_ChangeJob{ChangeJob: &musterv1.ChangeJobRequest{
		Meta: meta, Job: job.Name, Generation: job.Generation,
		Change: &musterv1.ChangeJobRequest_Stop_{Stop: &musterv1.ChangeJobRequest_Stop{Reason: reason}},
	}}
	return c
}
