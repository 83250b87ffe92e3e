package system

import (
	"cmp"
	"context"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

// All answers and metrics take the Trouble of a job from here. It has three sources:
//
//	the state            hangs, crash loops, slow ranks and planned drains (fsm/view_trouble.go)
//	the survey of GPUs   idle jobs
//	the latest plan      jobs that cannot start
//
// Only the leader has the last two, so a stale read on another node lacks those kinds.

// TroubleOf returns why a living job or world needs its owner; nil if it does not.
func (s *System) TroubleOf(name string, generation uint64) *musterv1.Trouble {
	job := &musterv1.JobSummary{Job: name, Generation: generation}
	s.MarkTrouble(job)
	return job.Trouble
}

// MarkTrouble adds the trouble, the shortage and the possible partitions to living jobs.
func (s *System) MarkTrouble(jobs ...*musterv1.JobSummary) {
	s.MarkTroubleContext(context.Background(), jobs...)
}

// MarkTroubleContext is MarkTrouble, but leaves the remaining jobs unmarked once ctx has ended.
func (s *System) MarkTroubleContext(ctx context.Context, jobs ...*musterv1.JobSummary) {
	queue := &queueIndex{}
	if l, err := s.admitted(); err == nil && len(jobs) > 0 {
		queue = l.indexQueue(l.planner.latest())
	}
	room := findingsRoom(maxFindingsBytes)
	partitionBytes := 0
	for _, job := range jobs {
		if ctx.Err() != nil {
			return
		}
		if job.EndedUnixMs != 0 {
			continue
		}
		if !awaitsFirstStart(job) {
			job.Trouble = s.troubleInState(job.Generation)
		}
		for _, i := range queue.positions(job.Generation) {
			shortage, whyNever := queue.plan.Shortage(i)
			job.Shortage = cmp.Or(job.Shortage, shortage)
			job.AwaitsMaintenance = job.AwaitsMaintenance || queue.plan.AwaitsMaintenance(i)
			job.Trouble = cmp.Or(job.Trouble, cannotStart(whyNever))
		}
		mayWaitOutsideQueue := job.Kind != musterv1.JobSummary_KIND_WORLD || job.Deferral != nil
		if job.Trouble == nil && mayWaitOutsideQueue {
			why := s.WhyJobCannotRun(job.Job, job.Generation)
			job.Trouble = cannotStart(withoutCannotRun(why))
		}
		room.take(job.Trouble)

		partitions := s.possiblePartitions(queue, job)
		for _, name := range partitions {
			partitionBytes += len(name) + 4 // with its tag and its length
		}
		if partitionBytes <= maxFindingsBytes {
			job.PossiblePartitions = partitions
		}
	}
}

// possiblePartitions returns that field of a living job. It asks about the roles of a job, since
// tasks and replicas may wait without a world in the queue.
func (s *System) possiblePartitions(queue *queueIndex, job *musterv1.JobSummary) (names []string) {
	if i, isQueued := queue.worlds[job.Generation]; isQueued {
		return queue.plan.Partitions(i)
	}
	if queue.plan == nil || job.Parts.GetWaiting() == 0 {
		return nil
	}
	var roles []fsm.FutureRole
	s.state.Read(func(st *fsm.State) { roles = st.FutureRoles(job.Generation) })
	for _, role := range roles {
		names = append(names, queue.plan.PartitionsOfRole(role)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// awaitsFirstStart reports whether a job has never had a host, so the state knows of no trouble.
func awaitsFirstStart(job *musterv1.JobSummary) bool {
	return job.Status == musterv1.Status_STATUS_PENDING && job.StartedUnixMs == 0 && job.Restarts == 0 && job.Hosts == ""
}

// MarkWorldTrouble adds the trouble of worlds that have started. It leaves out the plan, which may
// take a search for each waiting world.
func (s *System) MarkWorldTrouble(worlds ...*musterv1.WorldView) {
	room := findingsRoom(maxFindingsBytes)
	for _, w := range worlds {
		isPending := w.Condition.GetStatus() == musterv1.Status_STATUS_PENDING
		if isPending && w.Attempt <= 1 && w.Joined == 0 && w.Replica == nil { // it has never run
			continue
		}
		w.Trouble = s.troubleInState(w.Generation)
		room.take(w.Trouble)
	}
}

// maxFindingsBytes keeps a full page of 3 MiB below the 4 MiB that gRPC clients accept by default.
// The partitions of a page may take as much again.
const maxFindingsBytes = 256 << 10

// findingsRoom is the number of bytes that a page has left for the findings of its troubles.
type findingsRoom int

// take leaves only the kind of a trouble whose finding does not fit. trouble may be nil.
func (room *findingsRoom) take(trouble *musterv1.Trouble) {
	*room -= findingsRoom(len(trouble.GetText()) + len(trouble.GetWorld()))
	if *room < 0 && trouble != nil {
		trouble.Text, trouble.World = "", ""
	}
}

func (s *System) troubleInState(generation uint64) (trouble *musterv1.Trouble) {
	survey := s.lastGPUSurvey()
	s.state.Read(func(st *fsm.State) { trouble = st.TroubleOf(generation, survey) })
	return trouble
}

// cannotStart returns nil if there is no reason.
func cannotStart(why string) *musterv1.Trouble {
	if why == "" {
		return nil
	}
	return &musterv1.Trouble{Kind: musterv1.Trouble_KIND_CANNOT_START, Text: why}
}

// hangPoll is how often the leader checks whether a stall has become a hang.
const hangPoll = time.Second

// announceHangs sends new notices to the first host of each batch job that begins to hang, until
// ctx ends. A host that has no session meanwhile gets them with its next one.
func (l *leadership) announceHangs(ctx context.Context) {
	for clock.Sleep(ctx, hangPoll) {
		for generation := range l.stalls.unannounced.Range {
			l.state.Read(func(s *fsm.State) { l.announceHang(s, generation.(uint64)) })
		}
	}
}

// announceHang needs the lock of the state, so that it forgets no new stall.
func (l *leadership) announceHang(s *fsm.State, generation uint64) {
	w, _ := s.PoolWorld(generation)
	if w.Record.GetStalled() == nil || !w.Record.Spec.GetExec().GetSteps() {
		l.stalls.unannounced.Delete(generation)
		return
	}
	host := s.HostOf(&musterv1.ProcRef{World: w.Record.World})
	if host != nil && s.TroubleOf(generation, nil).GetKind() == musterv1.Trouble_KIND_HUNG {
		l.orders.Add(host)
		l.stalls.unannounced.Delete(generation)
	}
}
