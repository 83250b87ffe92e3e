package fsm

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A snapshot is taken in two steps, so that Apply waits only for the short one:
//
//  1. State.Freeze collects the records. The state replaces a record instead of changing it, so
//     Freeze copies only lists. The one exception is the core record, which it clones.
//  2. Frozen.WriteTo sorts the records and writes the file (store_file.go), while entries are
//     applied. It writes no index or count, since the loader derives those (store_load.go).
//
// A new kind of record needs a field of Frozen, a line in Freeze, and a loop in writeRecords.
// TestFreeze checks that a frozen state does not change, and TestEncode_RoundTrip that a loaded
// state has the same file again.
//
// The end of this file serves programs that build a state file from records of their own.

// ErrRestoreStaged reports that a snapshot would omit a restore in progress. Try again when the
// restore has ended.
var ErrRestoreStaged = errors.New("a restore is staged: no snapshot until it has ended")

// Frozen is a copy of the state that does not change. It shares the State's records, which never
// change either. One goroutine may use it while others use the State.
type Frozen struct {
	header       *musterv1.SnapshotHeader
	core         *musterv1.CoreRecord
	nodes        []*musterv1.NodeRecord
	environments []*musterv1.Environment // by id
	worlds       []*musterv1.WorldRecord
	members      []rankTable // the hosts, and then the procs of each world
	recs         pages[*record]
	lastReport   pages[int64]
	detached     []*record // unsorted
	stops        []*musterv1.StopRecord
	targets      [][]*musterv1.StopTarget // of each stop
	ended        []*musterv1.WorldRecord  // by their ends, unlike in a file
	requests     []*musterv1.RequestRecord
	events       []*musterv1.Event        // the ring of the cluster
	rings        [][]*musterv1.Event      // the rings of worlds, unsorted
	hosts        []*musterv1.HostRecord   // by number
	places       []*musterv1.PlaceRecord  // in order of (world, place)
	access       []*musterv1.AccessRecord // by name
	audit        []*musterv1.Event
	browsers     []*musterv1.BrowserRecord // by hash
	outcomes     []worldOutcomes           // unsorted
	backlogs     []*musterv1.Backlog       // by generation
	archives     []*musterv1.ArchiveRecord // by team and hash
	teams        []*musterv1.TeamRecord    // by name
	usage        []*musterv1.Usage         // by day, team and owner
	jobs         frozenJobs
	groupRules   []*musterv1.GroupRule // by group
	bars         []*musterv1.UnixBar   // by Unix user
}

// Freeze returns the present state. It copies the lists of worlds and of pages, but neither members
// nor times of reports. The State copies a page before its next write to that page. Call Freeze
// from one goroutine at a time; others may read the State meanwhile.
func (s *State) Freeze() (*Frozen, error) {
	if s.staged != nil {
		return nil, ErrRestoreStaged
	}
	f := &Frozen{
		core:         proto.CloneOf(s.core),
		environments: s.Environments(),
		recs:         s.recs.freeze(),
		lastReport:   s.lastReport.freeze(),
		detached:     unsorted(nil, s.detached),
		ended:        slices.Clone(s.ended),
		requests:     slices.Clone(s.requests.byAge),
		events:       s.events.cluster,
		rings:        unsorted(nil, s.events.worlds),
		access:       s.access.byName.Values(),
		audit:        s.audit,
		browsers:     s.access.browsers.Values(),
		outcomes:     unsorted(nil, s.outcomes.worlds),
		backlogs:     slices.Clone(s.backlogs),
		archives:     s.archives.Values(),
		teams:        s.teams.Values(),
		usage:        slices.Clone(s.usage),
		jobs:         s.freezeJobs(),
		groupRules:   s.access.groupRules.Values(),
		bars:         s.access.bars.Values(),
	}
	f.core.Digest = slices.Clone(s.digest[:])
	f.header = &musterv1.SnapshotHeader{
		Format: fileFormat, ClusterId: s.core.ClusterId, Epoch: s.core.Epoch, Number: s.core.Number,
		Digest: f.core.Digest, ClockNs: s.core.ClockNs,
	}
	for _, n := range sorted(s.nodes) {
		f.nodes = append(f.nodes, n)
	}
	f.members = append(f.members, s.pool.members.members.freeze())
	for _, w := range s.worldsFrom("") {
		f.worlds = append(f.worlds, w.rec)
		f.members = append(f.members, w.members.freeze())
		f.places = append(f.places, w.places.Values()...)
	}
	for number := range s.pool.members.members.from(0) {
		f.hosts = append(f.hosts, s.hostAt(number).rec)
	}
	for _, op := range sorted(s.stops) {
		f.stops = append(f.stops, op.rec)
		f.targets = append(f.targets, slices.Clone(op.targets))
	}
	return f, nil
}

// frozenJobs has the jobs, their outcomes and the history, each in the order of a file.
type frozenJobs struct {
	jobs     []*musterv1.JobRecord
	outcomes []*musterv1.JobOutcomes
	past     *btree.BTreeG[*pastJob]
}

func (s *State) freezeJobs() (f frozenJobs) {
	f.past = s.history.byEnd.Copy()
	for _, j := range s.jobs.byName.Values() {
		f.jobs = append(f.jobs, j.rec)
		for _, r := range j.roles {
			f.outcomes = append(f.outcomes, r.outcomeBlocks.Values()...)
		}
	}
	return f
}

// Number returns the number of the state.
func (f *Frozen) Number() uint64 { return f.header.Number }

// Counts returns the numbers of living worlds and of procs.
func (f *Frozen) Counts() (worlds, procs int) {
	for _, rec := range f.recs.all() {
		if rec != nil {
			procs++
		}
	}
	return len(f.worlds), procs - len(f.hosts)
}

// WriteTo writes the state file. Equal states have equal files on every replica.
func (f *Frozen) WriteTo(w io.Writer) (int64, error) {
	f.sortRecords()
	fw := &fileWriter{w: bufio.NewWriterSize(w, 32<<10), sum: newRecordSum()}
	fw.begin(f.header)
	f.writeRecords(fw)
	fw.end()
	if fw.err == nil {
		fw.err = fw.w.Flush()
	}
	if fw.err != nil {
		return fw.n, fmt.Errorf("write state: %w", fw.err)
	}
	return fw.n, nil
}

// sortRecords sorts those lists that Freeze has left in another order than that of a file.
func (f *Frozen) sortRecords() {
	slices.SortFunc(f.detached, func(a, b *record) int { return a.seat().Compare(b.seat()) })
	slices.SortFunc(f.ended, func(a, b *musterv1.WorldRecord) int {
		return cmp.Or(cmp.Compare(a.World, b.World), cmp.Compare(a.Generation, b.Generation))
	})
	slices.SortFunc(f.outcomes, func(a, b worldOutcomes) int {
		return cmp.Compare(a.parts[0].Generation, b.parts[0].Generation)
	})
}

// writeRecords writes every record in the order of a file, which recordKey defines.
func (f *Frozen) writeRecords(w *fileWriter) {
	w.record(&musterv1.Record{Body: &musterv1.Record_Core{Core: f.core}})
	for _, n := range f.nodes {
		w.record(&musterv1.Record{Body: &musterv1.Record_Node{Node: n}})
	}
	for _, world := range f.worlds {
		w.record(&musterv1.Record{Body: &musterv1.Record_World{World: world}})
	}
	for i := range f.members {
		for _, slot := range f.members[i].from(0) {
			w.member(f.recs.at(slot), f.lastReport.at(slot), procKind)
		}
	}
	for _, rec := range f.detached {
		w.member(rec, 0, detachedKind)
	}
	for _, op := range f.stops {
		w.record(&musterv1.Record{Body: &musterv1.Record_Stop{Stop: op}})
	}
	for _, targets := range f.targets {
		for _, t := range targets {
			w.record(&musterv1.Record{Body: &musterv1.Record_StopTarget{StopTarget: t}})
		}
	}
	for _, world := range f.ended {
		w.record(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: world}})
	}
	for _, r := range f.requests {
		w.record(&musterv1.Record{Body: &musterv1.Record_Request{Request: r}})
	}
	for _, e := range mergeRings(f.events, f.rings) {
		w.record(&musterv1.Record{Body: &musterv1.Record_Event{Event: e}})
	}
	for _, h := range f.hosts {
		w.record(&musterv1.Record{Body: &musterv1.Record_Host{Host: h}})
	}
	for _, p := range f.places {
		w.record(&musterv1.Record{Body: &musterv1.Record_Place{Place: p}})
	}
	for _, a := range f.access {
		w.record(&musterv1.Record{Body: &musterv1.Record_Access{Access: a}})
	}
	for _, e := range f.audit {
		w.record(&musterv1.Record{Body: &musterv1.Record_Audit{Audit: e}})
	}
	for _, b := range f.browsers {
		w.record(&musterv1.Record{Body: &musterv1.Record_Browser{Browser: b}})
	}
	for _, o := range f.outcomes {
		for _, part := range o.parts {
			w.record(&musterv1.Record{Body: &musterv1.Record_EndedRanks{EndedRanks: part}})
		}
	}
	for _, t := range f.teams {
		w.record(&musterv1.Record{Body: &musterv1.Record_Team{Team: t}})
	}
	for _, u := range f.usage {
		w.record(&musterv1.Record{Body: &musterv1.Record_Usage{Usage: u}})
	}
	for _, b := range f.backlogs {
		w.record(&musterv1.Record{Body: &musterv1.Record_Backlog{Backlog: b}})
	}
	for _, a := range f.archives {
		w.record(&musterv1.Record{Body: &musterv1.Record_Archive{Archive: a}})
	}
	for _, e := range f.environments {
		w.record(&musterv1.Record{Body: &musterv1.Record_Environment{Environment: e}})
	}
	f.jobs.write(w)
	for _, rule := range f.groupRules {
		w.record(&musterv1.Record{Body: &musterv1.Record_GroupRule{GroupRule: rule}})
	}
	for _, bar := range f.bars {
		w.record(&musterv1.Record{Body: &musterv1.Record_UnixBar{UnixBar: bar}})
	}
}

func (f frozenJobs) write(w *fileWriter) {
	for _, rec := range f.jobs {
		w.record(&musterv1.Record{Body: &musterv1.Record_Job{Job: rec}})
	}
	for _, part := range f.outcomes {
		w.record(&musterv1.Record{Body: &musterv1.Record_JobOutcomes{JobOutcomes: part}})
	}
	for p := range f.past.Scan {
		w.record(p.record())
	}
}

// The remaining functions serve programs that build a state file from records of their own, such as
// system/migrate. They bring values within the bounds of this version. No rule uses them. Decode
// checks whether the result is a valid state.

// WriteFile writes a state file. records must call write with each record, in the order of a file.
func WriteFile(w io.Writer, header *musterv1.SnapshotHeader, records func(write func(*musterv1.Record))) error {
	fw := &fileWriter{w: bufio.NewWriter(w), sum: newRecordSum()}
	fw.begin(header)
	records(fw.record)
	fw.end()
	flushErr := fw.w.Flush()
	return cmp.Or(fw.err, flushErr)
}

// FitSettings moves each setting to the nearest value that ValidateSettings accepts. s must have
// timeouts.
func FitSettings(s *musterv1.Settings) {
	clampSettings(s, settingRows)
	t := s.Timeouts
	FitTimeouts(t)
	s.GraceNs = min(s.GraceNs, t.LeaseNs-2*t.ReportIntervalNs)
	if s.OrphanStop && t.EvictionNs != Never {
		s.OrphanNs = min(s.OrphanNs, t.LeaseNs+t.EvictionNs)
	}
}

// FitTimeouts moves each timeout of a world or member into its range.
func FitTimeouts(t *musterv1.Timeouts) {
	clampSettings(&musterv1.Settings{Timeouts: t}, timeoutRows)
	t.ReportIntervalNs = min(t.ReportIntervalNs, t.LeaseNs/2)
}

// clampSettings moves each of the listed durations and counts into its range. An eviction timeout
// may also be Never.
func clampSettings(s *musterv1.Settings, listed []settingRow) {
	for _, setting := range listed {
		value := setting.read(s).Value
		clamped := min(max(value, setting.least), setting.most)
		neverEvicts := setting.name == evictionTimeoutSetting && value == Never
		if clamped == value || neverEvicts {
			continue
		}
		switch {
		case setting.duration != nil:
			*setting.duration(s) = clamped
		case setting.count != nil:
			*setting.count(s) = uint32(clamped)
		}
	}
}

// FitStop moves the timeout and the deadline of a stop operation into their ranges at a clock.
func FitStop(op *musterv1.StopRecord, clockNs int64) {
	op.ProcTimeoutNs = min(op.ProcTimeoutNs, maxTimeout)
	op.DeadlineNs = min(op.DeadlineNs, clockNs+maxTimeout)
}

// Clip truncates a reason or cause to the length that records allow.
func Clip(text string) string { return clip(text) }

// CanPlace reports whether a world with a program may wait for hosts.
func CanPlace(spec *musterv1.WorldSpec) bool {
	return ValidateShape(spec.GetShape()) == nil && equalPlaces(spec) > 0 && checkProcsPerHost(spec) == nil
}

// CanHaveLabels reports whether a member or world may have all these labels.
func CanHaveLabels(labels []*musterv1.Label) bool { return fitsLabels(labels) }

// OutcomePacker packs the ranks of ended worlds, within the limits for all of them.
type OutcomePacker struct {
	bytes  int // of all parts packed so far
	shared interner
}

// Pack returns the outcomes of the members of one world, which must ascend by rank. Only the first
// failed ranks keep their details. complete is false if the limit has left no space for some ranks.
func (o *OutcomePacker) Pack(
	generation uint64, procs []*musterv1.ProcRecord,
) (parts []*musterv1.EndedRanks, complete bool) {
	p := newPartPacker(generation)
	detailed := 0
	for i, proc := range procs {
		if o.bytes+maxPartBytes > maxOutcomeBytes {
			return parts, false
		}
		rec := o.shared.recordOf(proc)
		f := fateOf(rec)
		if rec.health == musterv1.Health_HEALTH_FAILED && detailed < maxDetailedFailures {
			detailed++
		} else {
			f = f.brief()
		}
		p.add(rec, f, proc.SinceUnixMs)
		if p.isFull() || i == len(procs)-1 {
			part := p.finish()
			parts = append(parts, part)
			o.bytes += proto.Size(part)
		}
	}
	return parts, true
}
