package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// An outline has the records that decide who gets which hosts. A forecast loads it into a private
// state, and lets time pass there (view_rehearsal.go).
//
// Like a snapshot, an outline is made in two steps, so that Apply waits only for the short one:
//
//  1. State.Outline collects pointers to records, which never change.
//  2. Outline.load builds a state from them, with the loader's functions and without the lock.
//
// An outline omits the members of worlds, the targets of stops, environments, identities, events
// and requests. So its cost depends on the hosts and the jobs, and not on the ranks. The loaded
// state would not pass State.Check, and has no digest.

const (
	// outlineUsageDays is how many days of usage an outline has. The fair order reads fewer.
	outlineUsageDays = 90
	// outlinePastJobs is how many of the latest records of the history an outline has.
	outlinePastJobs = 2000
)

// Outline is the part of a state from which a forecast begins. It does not change, and is safe for
// concurrent use.
type Outline struct {
	core     *musterv1.CoreRecord
	hosts    []outlinedHost  // unsorted
	worlds   []outlinedWorld // unsorted
	places   []*musterv1.PlaceRecord
	stops    []*musterv1.StopRecord // unsorted
	stopping map[uint64]bool        // the worlds for whose ranks a stop waits
	teams    []*musterv1.TeamRecord
	usage    []*musterv1.Usage
	archives []*musterv1.ArchiveRecord
	jobs     []*musterv1.JobRecord
	outcomes []*musterv1.JobOutcomes

	// These tell how long jobs usually run (view_run_times.go).
	ended  []*musterv1.WorldRecord // oldest end first
	recent []*pastJob              // latest end first

	// These are set for a submission.
	submission *musterv1.Command
	rights     Rights
	refusal    *musterv1.Refusal
	awaited    []*pastJob // the records of the history that its dependencies may mean
}

type outlinedHost struct {
	rec    *musterv1.HostRecord
	member *record
}

type outlinedWorld struct {
	rec    *musterv1.WorldRecord
	vacant []uint32
	runs   bool // a rank is Alive
}

// Outline returns the outline of the present state. submission may be nil. Otherwise it is a
// command that creates a world or a job, and each rehearsal of the outline begins with it.
func (s *State) Outline(submission *musterv1.Command) *Outline {
	o := &Outline{
		core:     proto.CloneOf(s.core),
		hosts:    make([]outlinedHost, 0, len(s.pool.hosts)),
		worlds:   make([]outlinedWorld, 0, len(s.worlds)),
		places:   make([]*musterv1.PlaceRecord, 0, len(s.worlds)),
		stopping: map[uint64]bool{},
		teams:    s.teams.Values(),
		usage:    slices.Clone(s.usage[s.usageIndexFrom(uint32(max(s.core.WallMs/DayMs-outlineUsageDays, 0))):]),
		archives: s.archives.Values(),
		ended:    slices.Clone(s.ended),
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		o.hosts = append(o.hosts, outlinedHost{rec: h.rec, member: s.recs.at(h.slot)})
		o.places = append(o.places, h.places...)
	}
	for _, w := range unsorted(nil, s.byGeneration) {
		o.worlds = append(o.worlds, outlinedWorld{rec: w.rec, vacant: w.vacant, runs: w.alive.all > 0})
	}
	for _, op := range unsorted(nil, s.stops) {
		o.stops = append(o.stops, op.rec)
		if op.openInAll == 0 {
			continue
		}
		for generation, targets := range sorted(op.open) {
			o.stopping[generation] = targets > 0
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if submission != nil || !j.hasEnded() {
			o.addJob(j)
		}
	}
	s.history.byEnd.Reverse(func(p *pastJob) bool {
		o.recent = append(o.recent, p)
		return len(o.recent) < outlinePastJobs
	})
	if submission != nil {
		s.outlineSubmission(o, submission)
	}
	return o
}

func (o *Outline) addJob(j *job) {
	o.jobs = append(o.jobs, j.rec)
	for _, r := range j.roles {
		r.outcomeBlocks.Scan(func(_ uint32, block *musterv1.JobOutcomes) bool {
			o.outcomes = append(o.outcomes, block)
			return true
		})
	}
}

// outlineSubmission adds what a submission needs from the tables that an outline omits.
func (s *State) outlineSubmission(o *Outline, submission *musterv1.Command) {
	o.submission = submission
	o.rights, o.refusal = s.authorizeCommand(submission)
	if o.refusal != nil {
		return
	}
	for _, d := range submission.GetSubmitJob().GetSpec().GetAfter() {
		if p := s.findPast(o.rights, d.GetName(), d.GetGeneration()); p != nil {
			o.awaited = append(o.awaited, p)
		}
	}
}

// load returns a loader that has all records of o, but has not derived its indexes yet.
func (o *Outline) load() (*loader, error) {
	l := newLoader(MachineVersion)
	s := l.s
	s.core = proto.CloneOf(o.core)
	s.usage = slices.Clone(o.usage)
	var err error
	for _, w := range o.worlds {
		err = cmp.Or(err, l.loadWorld(w.rec))
	}
	for _, h := range o.hosts {
		s.storeMember(s.pool.members, h.member, s.core.ClockNs)
		err = cmp.Or(err, l.loadHost(h.rec))
	}
	for _, rec := range o.places {
		err = cmp.Or(err, l.loadPlace(rec))
	}
	for _, rec := range o.stops {
		s.stops[rec.Operation] = newStop()
		s.stops[rec.Operation].rec = rec
	}
	for _, rec := range o.teams {
		err = cmp.Or(err, l.loadTeam(rec))
	}
	for _, rec := range o.archives {
		s.archives.Set(keyOfArchive(rec), rec)
	}
	for _, rec := range o.jobs {
		s.addJob(rec)
	}
	for _, block := range o.outcomes {
		s.putOutcomeBlock(s.job(block.Job).roles[block.Role], block.First, block.Outcomes)
	}
	if o.submission != nil { // Ended jobs matter only as its dependencies, and by their names.
		for _, rec := range o.ended {
			s.addEnded(rec)
		}
		for _, p := range o.awaited {
			if !s.history.collidesWith(p) {
				s.history.add(p)
			}
		}
	}
	return l, err
}
