package fsm

import (
	"cmp"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The output of programs is not part of the state: each host keeps the logs of its runs. A run is
// one start of a rank's program, and the number of its spawn order identifies it. This file answers
// the questions of the leader's service for output (system/output):
//
//	Which runs write output now?                    RunningOutput, HasRank
//	Which host can serve the log of a run?          HostOfOutput
//	May a host send output in the name of a run?    AttributeOutput
//	May a host delete the logs of a world?          LogFates
//	Who may have the logs of a forgotten world?     KeptFilesOf
//
// Logs outlast the record of their world for as long as the state or its history has the job.
//
// A host deletes logs only on evidence. That the state lacks a world is no evidence: the state may
// belong to another cluster, or be older than the world. The evidence is the event of the world's
// drop. If the cluster has dropped that event too, a world of this epoch has at least ended.
// fateOfLogs has the cases.
//
// No script shows these reads. The tests of LogFates are in view_output_test.go.

// RunningOutput returns up to limit runs that hosts have now, of the ranks [from, to) of a
// generation. It has visited the ranks below next, and at most explainStep of them. The attempt of
// a run is 0 unless the run belongs to the present attempt.
func (s *State) RunningOutput(generation uint64, from, to uint32, limit int) (runs []*musterv1.OutputRun, next uint32) {
	w := s.byGeneration[generation]
	if w == nil || w.places.Len() == 0 {
		return nil, to
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		visited++
		if rank >= to || len(runs) == limit || visited > explainStep {
			return runs, min(rank, to)
		}
		rec, h := s.recs.at(slot), s.hostOf(w, rank)
		if !rec.isRunning() || h == nil {
			continue
		}
		run := &musterv1.OutputRun{
			World: w.rec.World, Generation: generation, Rank: rank, Order: rec.spawnedBy(),
			Machine: h.name, Owner: h.rec.Owner,
		}
		if run.Order >= w.rec.AttemptNumber {
			run.Attempt = w.rec.Attempt
		}
		runs = append(runs, run)
	}
	return runs, to
}

// HasRank reports whether a world with a spec can have a rank. Any rank is possible if the world is
// open or the spec is nil.
func HasRank(spec *musterv1.WorldSpec, rank uint32) bool {
	_, definite := wantedSize(spec)
	return !definite || rank < MaxSize(spec)
}

// HostOfOutput returns the host that has the output of a run. The result is nil if that host is not
// alive, or if its name belongs to another identity now.
func (s *State) HostOfOutput(run *musterv1.OutputRun) *musterv1.ProcRef {
	h := s.pool.byName[run.GetMachine()]
	if h == nil || h.rec.Owner != run.GetOwner() || !s.hostRecord(h).isAlive() {
		return nil
	}
	return s.hostRecord(h).ref()
}

// AttributeOutput checks a run for which a host sends output, and fills in the leader's fields of
// the run. It reports whether the host may have had the run, and whether the host has it now.
//
// The state has the host of a run only while the run lasts. So for an earlier run the result is
// possible but not certain, and the caller needs other proof.
func (s *State) AttributeOutput(host *musterv1.ProcRef, run *musterv1.OutputRun) (possible, certain bool) {
	h := s.hostAt(host.GetRank())
	rec := s.Record(AllRights(), run.World, run.Generation)
	if h == nil || rec == nil {
		return false, false
	}
	isPresentIncarnation := id.MemberOf(s.hostRecord(h).ref()) == id.MemberOf(host)
	wasOrderedWhileWorldLived := rec.Created <= run.Order && run.Order <= cmp.Or(rec.Ended, s.core.Number)
	if !isPresentIncarnation || !h.serves(rec.Team) || !wasOrderedWhileWorldLived {
		return false, false
	}
	run.World, run.Generation, run.Created = rec.World, rec.Generation, rec.Created
	run.Machine, run.Owner = h.name, h.rec.Owner

	_, member := s.lookup(id.Worker(run.World, run.Rank))
	if stillRuns := member.isRunning() && member.spawnedBy() == run.Order; !stillRuns {
		return true, false
	}
	runsOnHost := s.hostOf(s.worlds[run.World], run.Rank) == h
	return runsOnHost, runsOnHost
}

// LogFates returns the fates of worlds whose logs a host has; nil if there is no such host.
func (s *State) LogFates(host *musterv1.ProcRef, worlds []*musterv1.LogFatesQuery_World) *musterv1.LogFates {
	h := s.hostAt(host.GetRank())
	if h == nil {
		return nil
	}
	out := &musterv1.LogFates{
		Epoch:           s.core.Epoch,
		LastDropped:     s.core.LastWorldDropped,
		ExpiredBeforeNs: s.core.ClockNs - s.core.Settings.GetRetentionNs(),
	}
	out.PastBeforeNs = min(out.ExpiredBeforeNs, s.core.ClockNs-cmp.Or(s.core.Settings.GetHistoryNs(), defaultHistoryNs))
	records := s.recordsByGeneration(worlds)
	drops := s.dropEventsByGeneration(worlds, records)
	for _, asked := range worlds {
		kind, endedByNs := s.fateOfLogs(h, asked, records[asked.GetGeneration()], drops[asked.GetGeneration()])
		if kind != musterv1.LogFates_KIND_KEPT && !drops[asked.GetGeneration()].GetDrop().GetPartDeleted() {
			kind, endedByNs = s.fateOfJob(h, asked, kind, endedByNs)
		}
		out.Fates = append(out.Fates, &musterv1.LogFates_Fate{Kind: kind, EndedByNs: endedByNs})
	}
	return out
}

// fateOfLogs decides the fate of one world for host h. The first case that applies decides.
// KIND_UNSPECIFIED means that there is no evidence. With KIND_DROPPED, the world had ended by
// endedByNs, and its retention may still last.
//
// rec is the record of the generation, and event is the event of its drop. Either may be nil, or
// belong to another world, since generations repeat in other clusters and after a restore. The
// number at which a world was created distinguishes such worlds.
func (s *State) fateOfLogs(
	h *host, asked *musterv1.LogFatesQuery_World, rec *musterv1.WorldRecord, event *musterv1.Event,
) (kind musterv1.LogFates_Kind, endedByNs int64) {
	created := asked.GetCreated()
	isOfThisEpoch := asked.GetClusterId() == s.core.ClusterId && created >= s.core.Epoch
	dropIsOfWorld := event.GetDrop() != nil && event.Drop.Created == created
	eventWasDropped := event == nil && created <= s.core.EventsDropped
	switch {
	case rec != nil && rec.Created == created && h.serves(rec.Team):
		return musterv1.LogFates_KIND_KEPT, 0
	case isOfThisEpoch && created > s.core.Number: // the world is newer than this outdated leader
		return musterv1.LogFates_KIND_KEPT, 0
	case rec != nil: // the record belongs to another world, or to a team that the host does not serve
		return musterv1.LogFates_KIND_UNSPECIFIED, 0
	case event != nil && !h.serves(event.Team):
		return musterv1.LogFates_KIND_UNSPECIFIED, 0
	case dropIsOfWorld && !event.Drop.Displaced: // the world was deleted, or its retention has passed
		return musterv1.LogFates_KIND_GONE, 0
	case dropIsOfWorld: // the record was dropped early, since too many worlds had ended
		return musterv1.LogFates_KIND_DROPPED, event.ClockNs - min(max(event.Drop.AgeNs, 0), maxClock)
	case isOfThisEpoch && event != nil && event.Drop == nil: // rules of version 1 describe no drop
		return musterv1.LogFates_KIND_DROPPED, event.ClockNs
	case isOfThisEpoch && eventWasDropped && len(s.events.cluster) > 0: // before the oldest event
		return musterv1.LogFates_KIND_DROPPED, s.events.cluster[0].ClockNs
	default:
		return musterv1.LogFates_KIND_UNSPECIFIED, 0
	}
}

// fateOfJob returns the fate of a world without a record, if the state still knows its job. If not,
// it returns the fate that it was given.
func (s *State) fateOfJob(
	h *host, asked *musterv1.LogFatesQuery_World, kind musterv1.LogFates_Kind, endedByNs int64,
) (musterv1.LogFates_Kind, int64) {
	if asked.GetClusterId() != s.core.ClusterId {
		return kind, endedByNs
	}
	if j := s.jobs.byGeneration[asked.Job]; j != nil && h.serves(j.rec.Team) {
		return musterv1.LogFates_KIND_KEPT, 0
	}
	p := s.history.byGeneration[asked.Job]
	switch {
	case p == nil || !h.serves(p.team) || !s.keepsHistoryOf(p.jobHead) || asked.Created > p.ended:
		return kind, endedByNs
	case !p.summary().Deleted:
		return musterv1.LogFates_KIND_PAST, p.endedNs
	case asked.Created >= s.core.Epoch:
		return musterv1.LogFates_KIND_GONE, 0
	}
	return kind, endedByNs
}

// KeptFilesOf returns the query for the files of a job or of one of its worlds, and the hosts that
// may have some. job is for PermitRead, and nil if the caller sees nothing of that name. A
// generation other than 0 is that of the job.
func (s *State) KeptFilesOf(
	r Rights, name string, generation uint64,
) (q *musterv1.KeptFilesQuery, hosts []*musterv1.OutputRun, job *musterv1.WorldRecord) {
	generation = s.jobOfFiles(r, name, generation)
	job = s.ownershipOf(generation)
	if job == nil || s.wasDeletedPart(name) {
		return nil, nil, nil
	}
	q = &musterv1.KeptFilesQuery{ClusterId: s.core.ClusterId, Job: generation, Owner: job.Owner}
	if name != job.World {
		q.World = name
	}
	for _, h := range sorted(s.pool.byName) {
		if h.serves(job.Team) {
			hosts = append(hosts, &musterv1.OutputRun{Machine: h.name, Owner: h.rec.Owner})
		}
	}
	return q, hosts, job
}

// wasDeletedPart reports whether the last world of a name was a task or replica that a caller has
// deleted. Its hosts have its files until their next sweep.
func (s *State) wasDeletedPart(name string) bool {
	for _, e := range slices.Backward(s.events.cluster) {
		if e.Kind == musterv1.Event_KIND_WORLD_DROPPED && e.World == name {
			return e.Drop.GetPartDeleted() && s.latestRecord(name) == nil
		}
	}
	return false
}

// jobOfFiles returns the generation of the job that has a name, or whose task or replica has it; 0
// if the caller sees none.
func (s *State) jobOfFiles(r Rights, name string, generation uint64) uint64 {
	if found := s.findByName(r, name, generation); found != nil {
		if found.Job.Deleted {
			return 0
		}
		return cmp.Or(s.Record(r, name, found.Job.Generation).GetReplica().GetGeneration(), found.Job.Generation)
	}
	// The history lacks the names of parts. They begin with the name of their job, and hosts know
	// which job each of their worlds belongs to.
	for end := strings.LastIndexByte(name, '-'); end > 0; end = strings.LastIndexByte(name[:end], '-') {
		p := s.findPast(r, name[:end], generation)
		if p != nil && p.kind != musterv1.JobSummary_KIND_WORLD && !p.summary().Deleted {
			return p.generation
		}
	}
	return 0
}

// recordsByGeneration returns an entry for the generation of each world: the record of the living
// or ended world, or nil.
func (s *State) recordsByGeneration(worlds []*musterv1.LogFatesQuery_World) map[uint64]*musterv1.WorldRecord {
	if len(worlds) == 0 {
		return nil
	}
	records := make(map[uint64]*musterv1.WorldRecord, len(worlds))
	for _, asked := range worlds {
		records[asked.GetGeneration()] = nil
		if w := s.byGeneration[asked.GetGeneration()]; w != nil {
			records[asked.GetGeneration()] = w.rec
		}
	}
	for _, rec := range s.ended {
		if _, asked := records[rec.Generation]; asked {
			records[rec.Generation] = rec
		}
	}
	return records
}

// dropEventsByGeneration returns the events that dropped the worlds whose entries in records are
// nil. It searches from the newest event, and stops when it has found them all.
func (s *State) dropEventsByGeneration(
	worlds []*musterv1.LogFatesQuery_World, records map[uint64]*musterv1.WorldRecord,
) map[uint64]*musterv1.Event {
	withoutRecord := 0
	for _, w := range worlds {
		if records[w.GetGeneration()] == nil {
			withoutRecord++
		}
	}
	drops := map[uint64]*musterv1.Event{}
	for _, e := range slices.Backward(s.events.cluster) {
		if len(drops) == withoutRecord {
			break
		}
		if e.Kind != musterv1.Event_KIND_WORLD_DROPPED {
			continue
		}
		if rec, asked := records[e.Generation]; asked && rec == nil {
			drops[e.Generation] = e
		}
	}
	return drops
}
