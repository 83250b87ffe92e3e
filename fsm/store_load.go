package fsm

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Decode reads a state file into a new State and checks it. Errors about its content wrap
// ErrStateFile.
func Decode(r io.Reader) (*State, error) {
	f, err := NewFileReader(r)
	if err != nil {
		return nil, err
	}
	return f.Decode(func([]byte) error { return nil })
}

// Decode reads all records into a new State and checks it. It calls visit with each loaded record.
func (f *FileReader) Decode(visit func(body []byte) error) (*State, error) {
	l := newLoader(MachineVersion)
	for {
		body, err := f.Next()
		if err == io.EOF {
			return l.finish()
		}
		if err != nil {
			return nil, err
		}
		if err := l.add(body); err != nil {
			return nil, err
		}
		if err := visit(body); err != nil {
			return nil, err
		}
	}
}

// loader builds a State from records in the order of a file.
type loader struct {
	knows   uint32 // the newest rules that a file may follow
	s       *State
	key     recordKey // of the last record
	members memberReader

	endedGenerations map[uint64]bool
	environmentUses  map[string]int // nil before the first environment
	// restoring drops the progress of programs, whose times belong to the clock of the file. Hosts
	// report it again.
	restoring bool

	checker *checker // nil until the first check
	fault   error    // found by checker
}

func newLoader(knows uint32) *loader {
	s := New()
	return &loader{knows: knows, s: s, members: memberReader{shared: &s.shared}, endedGenerations: map[uint64]bool{}}
}

// add loads one record. It refuses records out of order, so that each state has only one file.
func (l *loader) add(body []byte) error {
	l.checker, l.fault = nil, nil
	if rec, lastReportNs := l.members.read(body); rec != nil {
		m := rec.seat()
		if err := l.follow(recordKey{procKind, m.World, uint64(m.Role), uint64(m.Rank)}); err != nil {
			return err
		}
		return l.member(rec, lastReportNs)
	}
	r := &musterv1.Record{}
	if err := proto.Unmarshal(body, r); err != nil {
		return fmt.Errorf("%w: a record cannot be read", ErrStateFile) // replicas must agree on the text, and protobuf's differs between builds
	}
	if len(r.ProtoReflect().GetUnknown()) > 0 || r.Body == nil {
		return fmt.Errorf("%w: a record of a kind this binary does not know: use a newer one", ErrStateFile)
	}
	if err := l.follow(keyOf(r)); err != nil {
		return err
	}
	return l.load(r)
}

// follow checks that key may follow the last one.
func (l *loader) follow(key recordKey) error {
	if l.key.compare(key) >= 0 {
		return fmt.Errorf("%w: records are out of order", ErrStateFile)
	}
	if (key.kind == coreKind) != (l.key.kind == 0) {
		return fmt.Errorf("%w: exactly one core record must come first", ErrStateFile)
	}
	l.key = key
	return nil
}

// kind is the kind of a record: its field number in Record's oneof. A file has its records in this
// order.
type kind int

const (
	coreKind kind = 1 + iota
	nodeKind
	worldKind
	procKind
	detachedKind
	stopKind
	stopTargetKind
	endedKind
	requestKind
	eventKind
	hostKind
	placeKind
	accessKind
	auditKind
	browserKind
	endedRanksKind
	teamKind    kind = 200
	usageKind   kind = 201
	backlogKind kind = 240
	archiveKind kind = 265

	environmentKind kind = 285
	jobKind         kind = 290
	jobOutcomesKind kind = 291
	pastJobKind     kind = 360
)

// recordKey identifies a record and orders a file. Kinds without a name or a number leave it empty.
type recordKey struct {
	kind          kind
	name          string
	first, second uint64
}

func (k recordKey) compare(o recordKey) int {
	return cmp.Or(cmp.Compare(k.kind, o.kind), cmp.Compare(k.name, o.name), cmp.Compare(k.first, o.first), cmp.Compare(k.second, o.second))
}

func keyOf(r *musterv1.Record) recordKey {
	place := func(kind kind, p *musterv1.ProcRef) recordKey {
		return recordKey{kind, p.GetWorld(), uint64(p.GetRole()), uint64(p.GetRank())}
	}
	switch b := r.Body.(type) {
	case *musterv1.Record_Core:
		return recordKey{kind: coreKind}
	case *musterv1.Record_Node:
		return recordKey{kind: nodeKind, name: b.Node.ServerId}
	case *musterv1.Record_World:
		return recordKey{kind: worldKind, name: b.World.World}
	case *musterv1.Record_Proc:
		return place(procKind, b.Proc.Proc)
	case *musterv1.Record_Detached:
		return place(detachedKind, b.Detached.Proc)
	case *musterv1.Record_Stop:
		return recordKey{kind: stopKind, first: b.Stop.Operation}
	case *musterv1.Record_StopTarget:
		return recordKey{kind: stopTargetKind, first: b.StopTarget.Operation, second: uint64(b.StopTarget.Place)}
	case *musterv1.Record_Ended:
		return recordKey{kind: endedKind, name: b.Ended.World, first: b.Ended.Generation}
	case *musterv1.Record_Request:
		return recordKey{kind: requestKind, first: b.Request.Number}
	case *musterv1.Record_Event:
		return recordKey{kind: eventKind, first: b.Event.Number}
	case *musterv1.Record_Host:
		return recordKey{kind: hostKind, first: uint64(b.Host.Number)}
	case *musterv1.Record_Place:
		return recordKey{kind: placeKind, name: b.Place.World, first: uint64(b.Place.Place)}
	case *musterv1.Record_Access:
		return recordKey{kind: accessKind, name: b.Access.Name}
	case *musterv1.Record_Audit:
		return recordKey{kind: auditKind, first: b.Audit.Number}
	case *musterv1.Record_Browser:
		return recordKey{kind: browserKind, name: string(b.Browser.Hash)}
	case *musterv1.Record_EndedRanks:
		return recordKey{kind: endedRanksKind, first: b.EndedRanks.Generation, second: uint64(firstRank(b.EndedRanks))}
	case *musterv1.Record_Environment:
		return recordKey{kind: environmentKind, name: string(b.Environment.Id)}
	case *musterv1.Record_Job:
		return recordKey{kind: jobKind, name: b.Job.Spec.GetJob()}
	case *musterv1.Record_JobOutcomes:
		return recordKey{jobOutcomesKind, b.JobOutcomes.Job, uint64(b.JobOutcomes.Role), uint64(b.JobOutcomes.First)}
	case *musterv1.Record_PastJob:
		return recordKey{kind: pastJobKind, first: b.PastJob.Ended}
	case *musterv1.Record_Team:
		return recordKey{kind: teamKind, name: b.Team.Team}
	case *musterv1.Record_Usage: // the name comes first in the order, so it has all three parts
		return recordKey{kind: usageKind, name: fmt.Sprintf("%010d%s\x00%s", b.Usage.Day, b.Usage.Team, b.Usage.Owner)}
	case *musterv1.Record_Backlog:
		return recordKey{kind: backlogKind, first: b.Backlog.Generation}
	case *musterv1.Record_Archive:
		return recordKey{kind: archiveKind, name: archiveKey(b.Archive.Team, b.Archive.Archive.GetHash())}
	}
	return recordKey{}
}

func (l *loader) load(r *musterv1.Record) error {
	s := l.s
	if p, ok := seatOf(r); ok && !isSeat(id.Seat{World: p.GetWorld(), Role: p.GetRole(), Rank: p.GetRank()}, p.GetIncarnation()) {
		return fmt.Errorf("%w: a record of a member without world, role, rank or incarnation", ErrStateFile)
	}
	if p := cmp.Or(r.GetProc(), r.GetDetached()); p.GetMode() < 0 || p.GetMode() > math.MaxUint8 {
		return fmt.Errorf("%w: a member with mode %d, which there is not", ErrStateFile, p.GetMode())
	}
	switch b := r.Body.(type) {
	case *musterv1.Record_Core:
		if b.Core.MachineVersion > l.knows {
			return fmt.Errorf("%w: follows rules of version %d, this binary knows %d: use a newer one", ErrStateFile, b.Core.MachineVersion, l.knows)
		}
		if b.Core.Settings == nil || len(b.Core.Digest) != len(s.digest) {
			return fmt.Errorf("%w: core record without settings or digest", ErrStateFile)
		}
		if err := ValidateSettings(b.Core.Settings); err != nil {
			return fmt.Errorf("%w: settings: %w", ErrStateFile, err)
		}
		s.core = b.Core
		copy(s.digest[:], b.Core.Digest)
		s.core.Digest = nil
	case *musterv1.Record_Node:
		s.nodes[b.Node.ServerId] = b.Node
	case *musterv1.Record_World:
		if b.World.World == "" || b.World.Condition == nil || b.World.Timeouts == nil || s.byGeneration[b.World.Generation] != nil {
			return fmt.Errorf("%w: world %q without condition or timeouts, or its generation twice", ErrStateFile, b.World.World)
		}
		if !hasValidLayout(b.World) {
			return fmt.Errorf("%w: the places of world %q do not divide its ranks", ErrStateFile, b.World.World)
		}
		if b.World.Preemption != nil {
			s.pool.victims.Insert(b.World.Generation)
		}
		w := newWorld()
		w.rec = b.World
		s.hosted += hostedRanks(w.rec.Spec)
		s.addWorld(b.World.World, b.World.Generation, w)
	case *musterv1.Record_Proc:
		return l.member(s.shared.recordOf(b.Proc), b.Proc.LastReportNs)
	case *musterv1.Record_Detached:
		s.keepDetached(s.shared.recordOf(b.Detached))
	case *musterv1.Record_Stop:
		op := newStop()
		op.rec = b.Stop
		s.stops[b.Stop.Operation] = op
	case *musterv1.Record_StopTarget:
		op := s.stops[b.StopTarget.Operation]
		if op == nil {
			return fmt.Errorf("%w: a target of a stop that is not in the file", ErrStateFile)
		}
		l.stopTarget(op, b.StopTarget)
	case *musterv1.Record_Ended:
		if b.Ended.Condition == nil {
			return fmt.Errorf("%w: ended world %q without condition", ErrStateFile, b.Ended.World)
		}
		s.addEnded(b.Ended)
		l.endedGenerations[b.Ended.Generation] = true
	case *musterv1.Record_Request:
		s.requests.add(b.Request)
	case *musterv1.Record_Event:
		e := b.Event
		s.events.add(e, s.core.Settings, s.byGeneration[e.Generation] != nil || l.endedGenerations[e.Generation])
	case *musterv1.Record_Host:
		return l.host(b.Host)
	case *musterv1.Record_Place:
		return l.place(b.Place)
	case *musterv1.Record_Access:
		if err := s.checkAccessRecord(b.Access); err != nil {
			return fmt.Errorf("%w: %w", ErrStateFile, err)
		}
		if s.access.collides(b.Access) {
			return fmt.Errorf("%w: two identities with one credential or host", ErrStateFile)
		}
		s.access.set(b.Access)
	case *musterv1.Record_Browser:
		return s.loadBrowser(b.Browser)
	case *musterv1.Record_Audit:
		if len(s.audit) == maxAudit || !s.areDrawn(b.Audit.Number) || !fits(b.Audit, MaxName+maxText) {
			return fmt.Errorf("%w: an audit event: %w", ErrStateFile, errBounds)
		}
		s.audit = append(s.audit, b.Audit)
	case *musterv1.Record_EndedRanks:
		return l.endedRanks(b.EndedRanks)
	case *musterv1.Record_Environment:
		return l.loadEnvironment(b.Environment)
	case *musterv1.Record_Job:
		return s.loadJob(b.Job)
	case *musterv1.Record_JobOutcomes:
		return s.loadJobOutcomes(b.JobOutcomes)
	case *musterv1.Record_PastJob:
		return s.loadPast(b.PastJob)
	case *musterv1.Record_Team:
		if checkTeamRecord(b.Team) != nil || s.teams.Len() == maxTeams {
			return fmt.Errorf("%w: the limits of a team: %w", ErrStateFile, errBounds)
		}
		s.teams.Set(b.Team.Team, b.Team)
	case *musterv1.Record_Usage:
		if err := s.checkUsageRecord(b.Usage); err != nil {
			return fmt.Errorf("%w: a record of usage: %w", ErrStateFile, err)
		}
		s.usage = append(s.usage, b.Usage)
	case *musterv1.Record_Backlog:
		s.backlogs = append(s.backlogs, b.Backlog)
	case *musterv1.Record_Archive:
		return s.loadArchive(b.Archive)
	}
	return nil
}

func (l *loader) host(rec *musterv1.HostRecord) error {
	s := l.s
	_, member := s.lookup(id.Host(rec.Number))
	if member == nil || rec.Spec == nil || s.pool.byName[member.machine()] != nil || s.pool.byKey[member.key()] != nil {
		return fmt.Errorf("%w: a host that is no member, or two hosts with one name or key", ErrStateFile)
	}
	s.addHost(rec)
	return nil
}

// place loads a place of a world. The pending orders of its ranks are for the host.
func (l *loader) place(rec *musterv1.PlaceRecord) error {
	s := l.s
	w, h := s.worlds[rec.World], s.hostAt(rec.Host)
	if w == nil || h == nil || rec.Place >= PlacesOf(w.rec) || !h.serves(w.rec.Team) {
		return fmt.Errorf("%w: a place of a world or a host that is not in the file, or of different teams", ErrStateFile)
	}
	s.linkPlace(w, rec, h)
	from, to := RanksOf(w.rec, rec.Place)
	for rank := from; rank < to; rank++ {
		if slot, ok := w.members.at(rank); ok {
			if d, ok := pendingSpawn(s.recs.at(slot), s.lastReport.at(slot)); ok {
				s.loadPending(h.seat(), d)
			}
		}
	}
	return nil
}

// openPool derives the room of the hosts, and which worlds wait for some.
func (l *loader) openPool() {
	s := l.s
	for number := range s.pool.members.members.from(0) {
		if h := s.hostAt(number); h != nil {
			s.offer(h)
		}
	}
	for name, w := range s.worldsFrom("") {
		if err := ValidateShape(w.rec.Spec.GetShape()); err != nil { // its places may not fit in memory
			l.fault = fmt.Errorf("world %s: %w", name, err)
			return
		}
		if s.wait(w); len(w.vacant) > 0 {
			s.countDemandFor(w)
		}
	}
	s.pool.grown = false // under rules of version 1, whatever fits was placed before the state was saved
}

// member loads a member of a world.
func (l *loader) member(rec *record, lastReportNs int64) error {
	w := l.s.home(rec.seat())
	if w == nil || rec.timeouts == nil {
		return fmt.Errorf("%w: a proc without timeouts, or of a world that is not in the file", ErrStateFile)
	}
	if l.restoring && rec.extras().progress != nil {
		rec.setProgress(nil)
	}
	if w.rec.Timeouts != nil && sameTimeouts(rec.timeouts, w.rec.Timeouts) {
		rec.timeouts = w.rec.Timeouts // share the memory
	}
	l.s.storeMember(w, rec, lastReportNs)
	return nil
}

// isSeat reports whether a member with this incarnation can exist. id.SeatOf would turn an
// invalid role into a valid one.
func isSeat(m id.Seat, incarnation uint64) bool {
	return (m.World != "" && m.Role == musterv1.Role_ROLE_WORKER || m.World == "" && m.Role == musterv1.Role_ROLE_HOST) &&
		m.Rank < id.MaxProcs && incarnation != 0
}

// sameTimeouts does what proto.Equal does for messages without unknown fields, but faster: a file
// may have a million pairs.
func sameTimeouts(a, b *musterv1.Timeouts) bool {
	return a.ReportIntervalNs == b.ReportIntervalNs && a.LeaseNs == b.LeaseNs && a.StartNs == b.StartNs && a.EvictionNs == b.EvictionNs &&
		a.DeliveryNs == b.DeliveryNs && a.ProcTimeoutNs == b.ProcTimeoutNs
}

// seatOf returns the seat of a record about a member, which may be nil. ok is false for records
// about anything else.
func seatOf(r *musterv1.Record) (p *musterv1.ProcRef, ok bool) {
	switch b := r.Body.(type) {
	case *musterv1.Record_Proc:
		return b.Proc.Proc, true
	case *musterv1.Record_Detached:
		return b.Detached.Proc, true
	case *musterv1.Record_StopTarget:
		return b.StopTarget.Proc, true
	}
	return nil, false
}

// stopTarget adds a target to its operation. All worlds and members precede it in the file.
func (l *loader) stopTarget(op *stop, t *musterv1.StopTarget) {
	m := id.SeatOf(t.Proc)
	op.index[m] = len(op.targets)
	op.targets = append(op.targets, t)
	if !t.Done {
		var w *world
		if _, rec := l.s.lookup(m); rec != nil {
			w = l.s.worlds[m.World]
		}
		op.count(w, +1)
	}
	if isStopPending(t) {
		l.s.loadPending(pendingStop(t.Operation, t))
	}
}

// check checks one part of the state. Call it when all records are loaded; finish returns what it
// finds.
func (l *loader) check() {
	if l.checker == nil {
		s := l.s
		slices.SortFunc(s.ended, func(a, b *musterv1.WorldRecord) int { return cmp.Compare(a.Ended, b.Ended) })
		s.sortPending()
		l.openPool()
		s.linkJobs()
		s.entry.effects = Effects{}
		l.checker = newChecker(s)
		return
	}
	if l.fault == nil {
		_, l.fault = l.checker.step()
	}
}

// finish checks the rest of the state and returns it.
func (l *loader) finish() (*State, error) {
	if l.key.kind == 0 {
		return nil, fmt.Errorf("%w: holds no record", ErrStateFile)
	}
	if l.checker == nil {
		l.check()
	}
	if l.fault == nil {
		l.fault = l.checker.finish()
	}
	if l.fault != nil {
		return nil, fmt.Errorf("%w: %w", ErrStateFile, l.fault)
	}
	return l.s, nil
}

// loadJob adds a record of a file. The environments precede it, and have counted only worlds.
func (s *State) loadJob(rec *musterv1.JobRecord) error {
	if err := s.checkJobRecord(rec); err != nil {
		return fmt.Errorf("%w: job %.80q: %w", ErrStateFile, rec.Spec.GetJob(), err)
	}
	for _, role := range rec.Spec.Roles {
		if s.jobs.byStem[stemOf(rec.Spec, role)] != nil {
			return fmt.Errorf("%w: two jobs have worlds with the same names", ErrStateFile)
		}
	}
	if e, known := s.environments.Get(string(rec.Spec.Environment.GetId())); known {
		s.putEnvironment(environment{e.rec, e.uses + 1}, false)
	}
	s.addJob(rec)
	return nil
}

func (s *State) loadJobOutcomes(part *musterv1.JobOutcomes) error {
	j, n := s.job(part.Job), len(part.Outcomes)/outcomeBytes
	ok := j != nil && int(part.Role) < len(j.roles) && part.First%partOutcomes == 0 && len(part.ProtoReflect().GetUnknown()) == 0 &&
		n > 0 && n <= partOutcomes && len(part.Outcomes) == n*outcomeBytes && part.Outcomes[(n-1)*outcomeBytes] != noOutcome &&
		uint64(part.First)+uint64(n) <= uint64(j.roles[part.Role].size)
	for i := 0; ok && i < n; i++ {
		ok = part.Outcomes[i*outcomeBytes] <= outcomeExited
	}
	if !ok {
		return fmt.Errorf("%w: the outcomes of job %.80q: %w", ErrStateFile, part.Job, errBounds)
	}
	s.putPart(j.roles[part.Role], part.First, part.Outcomes)
	return nil
}

// linkJobs derives the indexes of jobs, once all records are loaded.
func (s *State) linkJobs() {
	for _, j := range s.jobs.byName.Values() {
		if j.hasEnded() {
			s.jobs.addEnded(j)
		} else {
			s.addDependent(j)
		}
	}
	slices.SortStableFunc(s.jobs.ended, func(a, b *job) int { return cmp.Compare(a.rec.Ended, b.rec.Ended) })
	for _, w := range s.worldsFrom("") {
		if r, position := s.roleOf(w.rec); r != nil {
			r.link(position, w)
		}
	}
}
