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

// A loader builds a State from the records of a state file, in three phases:
//
//  1. add loads one record after the other. The records must ascend by recordKey, so that each
//     state has only one file. A record can then refer to those of earlier kinds: a member to its
//     world, a place to its host. add refuses a record that it cannot index, and checks the bounds
//     of those kinds that State.Check leaves out.
//  2. deriveIndexes computes the indexes that need all records, such as the free room of hosts.
//  3. A checker verifies the whole state, see store_check.go.
//
// Decode runs all phases at once, for a snapshot or a saved file. A restore spreads them over many
// entries with a chunkReader, at the end of this file. Loading adds nothing to the digest, since
// the digester of a new State is idle.
//
// An error becomes the stored refusal of a restore, so its text is part of the rules. TestGolden
// loads the files of released versions, and FuzzDecode_Records loads altered records.

// Decode reads a state file into a new State and checks it. Errors about its content wrap
// ErrStateFile.
func Decode(r io.Reader) (*State, error) {
	f, err := NewFileReader(r)
	if err != nil {
		return nil, err
	}
	f.buffer = new([]byte) // The loader copies what it keeps.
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
	maxVersion uint32 // the newest rules that a file may follow
	s          *State
	lastKey    recordKey // of the last record; zero before the first
	members    memberReader

	endedGenerations map[uint64]bool // of the ended worlds loaded so far
	environmentUses  map[string]int  // by id; nil before the first environment
	// A restore drops the progress of programs, because its times belong to the clock of the file.
	// Hosts report the progress again.
	restoring bool
	// A state that is only checked does not need the ciphertexts of environments.
	omitsCiphertexts bool

	checker  *checker // nil until deriveIndexes has run
	checkErr error    // the first error of deriveIndexes or the checker
}

func newLoader(maxVersion uint32) *loader {
	s := New()
	return &loader{
		maxVersion:       maxVersion,
		s:                s,
		members:          memberReader{shared: &s.shared},
		endedGenerations: map[uint64]bool{},
	}
}

// add decodes and loads the next record of the file.
func (l *loader) add(body []byte) error {
	l.checker, l.checkErr = nil, nil // a check that has begun must start again

	// Most records are members, which memberReader decodes without protobuf.
	rec, lastReportNs := l.members.read(body)
	if rec != nil {
		seat := rec.seat()
		if err := l.advanceTo(recordKey{procKind, seat.World, uint64(seat.Role), uint64(seat.Rank)}); err != nil {
			return err
		}
		return l.loadMember(rec, lastReportNs)
	}

	r := &musterv1.Record{}
	if err := proto.Unmarshal(body, r); err != nil {
		// The text of err differs between builds, but all nodes must refuse with the same text.
		return fmt.Errorf("%w: a record cannot be read", ErrStateFile)
	}
	if len(r.ProtoReflect().GetUnknown()) > 0 || r.Body == nil {
		return fmt.Errorf("%w: a record of a kind this binary does not know: use a newer one", ErrStateFile)
	}
	if err := l.advanceTo(keyOf(r)); err != nil {
		return err
	}
	if err := checkSeatAndMode(r); err != nil {
		return err
	}
	return l.load(r)
}

// The order of records.

// recordKind is the field number of a record in Record's oneof. A file has its records in the order
// of their kinds.
type recordKind int

const (
	coreKind recordKind = 1 + iota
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
	teamKind    recordKind = 200
	usageKind   recordKind = 201
	backlogKind recordKind = 240
	archiveKind recordKind = 265

	environmentKind recordKind = 285
	jobKind         recordKind = 290
	jobOutcomesKind recordKind = 291
	pastJobKind     recordKind = 360
	groupRuleKind   recordKind = 761
	unixBarKind     recordKind = 762
)

// recordKey identifies a record and orders a file. Kinds without a name or a number leave it empty.
type recordKey struct {
	kind          recordKind
	name          string
	first, second uint64
}

func (k recordKey) compare(other recordKey) int {
	return cmp.Or(
		cmp.Compare(k.kind, other.kind),
		cmp.Compare(k.name, other.name),
		cmp.Compare(k.first, other.first),
		cmp.Compare(k.second, other.second),
	)
}

// keyOf returns the key of a record, as Record in snapshot.proto defines it.
func keyOf(r *musterv1.Record) recordKey {
	ofSeat := func(k recordKind, p *musterv1.ProcRef) recordKey {
		return recordKey{k, p.GetWorld(), uint64(p.GetRole()), uint64(p.GetRank())}
	}
	switch b := r.Body.(type) {
	case *musterv1.Record_Core:
		return recordKey{kind: coreKind}
	case *musterv1.Record_Node:
		return recordKey{kind: nodeKind, name: b.Node.ServerId}
	case *musterv1.Record_World:
		return recordKey{kind: worldKind, name: b.World.World}
	case *musterv1.Record_Proc:
		return ofSeat(procKind, b.Proc.Proc)
	case *musterv1.Record_Detached:
		return ofSeat(detachedKind, b.Detached.Proc)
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
	case *musterv1.Record_GroupRule:
		return recordKey{kind: groupRuleKind, name: b.GroupRule.Group}
	case *musterv1.Record_UnixBar:
		return recordKey{kind: unixBarKind, name: b.UnixBar.UnixUser}
	case *musterv1.Record_Team:
		return recordKey{kind: teamKind, name: b.Team.Team}
	case *musterv1.Record_Usage:
		// Keys are compared by name first, so the day has to be part of the name.
		return recordKey{kind: usageKind, name: fmt.Sprintf("%010d%s\x00%s", b.Usage.Day, b.Usage.Team, b.Usage.Owner)}
	case *musterv1.Record_Backlog:
		return recordKey{kind: backlogKind, first: b.Backlog.Generation}
	case *musterv1.Record_Archive:
		return recordKey{kind: archiveKind, name: archiveKey(b.Archive.Team, b.Archive.Archive.GetHash())}
	}
	return recordKey{}
}

// advanceTo notes the key of the next record. It returns an error if that record is out of order.
func (l *loader) advanceTo(key recordKey) error {
	if l.lastKey.compare(key) >= 0 {
		return fmt.Errorf("%w: records are out of order", ErrStateFile)
	}
	isFirst, isCore := l.lastKey.kind == 0, key.kind == coreKind
	if isFirst != isCore {
		return fmt.Errorf("%w: exactly one core record must come first", ErrStateFile)
	}
	l.lastKey = key
	return nil
}

// Phase 1: the records, in the order of their kinds.

// checkSeatAndMode refuses a record about a member if its seat, incarnation or mode is impossible.
// Later checks could not find that, because converting the record loses an invalid role or mode.
func checkSeatAndMode(r *musterv1.Record) error {
	if p, ok := procRefOf(r); ok {
		seat := id.Seat{World: p.GetWorld(), Role: p.GetRole(), Rank: p.GetRank()} // id.SeatOf would repair the role
		if !isValidSeat(seat, p.GetIncarnation()) {
			return fmt.Errorf("%w: a record of a member without world, role, rank or incarnation", ErrStateFile)
		}
	}
	mode := cmp.Or(r.GetProc(), r.GetDetached()).GetMode() // 0 for other records
	if mode < 0 || mode > math.MaxUint8 {
		return fmt.Errorf("%w: a member with mode %d, which there is not", ErrStateFile, mode)
	}
	return nil
}

// procRefOf returns the reference to the member that a record is about. The reference is nil if the
// record lacks it. ok is false for the kinds of records that are about no member.
func procRefOf(r *musterv1.Record) (p *musterv1.ProcRef, ok bool) {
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

// isValidSeat reports whether a member can have this seat and incarnation. A worker has a world,
// and a host has none.
func isValidSeat(seat id.Seat, incarnation uint64) bool {
	role := musterv1.Role_ROLE_WORKER
	if seat.World == "" {
		role = musterv1.Role_ROLE_HOST
	}
	return seat.Role == role && seat.Rank < id.MaxProcs && incarnation != 0
}

// load adds a decoded record to the state.
func (l *loader) load(r *musterv1.Record) error {
	s := l.s
	switch b := r.Body.(type) {
	case *musterv1.Record_Core:
		return l.loadCore(b.Core)
	case *musterv1.Record_Node:
		s.nodes[b.Node.ServerId] = b.Node
	case *musterv1.Record_World:
		return l.loadWorld(b.World)
	case *musterv1.Record_Proc:
		return l.loadMember(s.shared.recordOf(b.Proc), b.Proc.LastReportNs)
	case *musterv1.Record_Detached:
		s.storeDetached(s.shared.recordOf(b.Detached))
	case *musterv1.Record_Stop:
		op := newStop()
		op.rec = b.Stop
		s.stops[b.Stop.Operation] = op
	case *musterv1.Record_StopTarget:
		return l.loadStopTarget(b.StopTarget)
	case *musterv1.Record_Ended:
		return l.loadEnded(b.Ended)
	case *musterv1.Record_Request:
		s.requests.add(b.Request)
	case *musterv1.Record_Event:
		hasWorld := s.byGeneration[b.Event.Generation] != nil || l.endedGenerations[b.Event.Generation]
		s.addToRings(b.Event, hasWorld)
	case *musterv1.Record_Host:
		return l.loadHost(b.Host)
	case *musterv1.Record_Place:
		return l.loadPlace(b.Place)
	case *musterv1.Record_Access:
		return l.loadIdentity(b.Access)
	case *musterv1.Record_Audit:
		return l.loadAuditEvent(b.Audit)
	case *musterv1.Record_Browser:
		return s.loadBrowser(b.Browser)
	case *musterv1.Record_EndedRanks:
		return l.endedRanks(b.EndedRanks)
	case *musterv1.Record_Team:
		return l.loadTeam(b.Team)
	case *musterv1.Record_Usage:
		return l.loadUsage(b.Usage)
	case *musterv1.Record_Backlog:
		s.backlogs = append(s.backlogs, b.Backlog)
	case *musterv1.Record_Archive:
		return s.loadArchive(b.Archive)
	case *musterv1.Record_Environment:
		return l.loadEnvironment(b.Environment)
	case *musterv1.Record_Job:
		return s.loadJob(b.Job)
	case *musterv1.Record_JobOutcomes:
		return s.loadJobOutcomes(b.JobOutcomes)
	case *musterv1.Record_PastJob:
		return s.loadPast(b.PastJob)
	case *musterv1.Record_GroupRule:
		return s.loadGroupRule(b.GroupRule)
	case *musterv1.Record_UnixBar:
		return s.loadBar(b.UnixBar)
	}
	return nil
}

// loadCore loads the core record. Only in a file does that record contain the digest.
func (l *loader) loadCore(core *musterv1.CoreRecord) error {
	s := l.s
	if core.MachineVersion > l.maxVersion {
		return fmt.Errorf("%w: follows rules of version %d, this binary knows %d: use a newer one",
			ErrStateFile, core.MachineVersion, l.maxVersion)
	}
	if core.Settings == nil || len(core.Digest) != len(s.digest) {
		return fmt.Errorf("%w: core record without settings or digest", ErrStateFile)
	}
	if err := ValidateSettings(core.Settings); err != nil {
		return fmt.Errorf("%w: settings: %w", ErrStateFile, err)
	}
	s.core = core
	copy(s.digest[:], core.Digest)
	s.core.Digest = nil
	return nil
}

// loadWorld loads a living world. Its members and places follow later.
func (l *loader) loadWorld(rec *musterv1.WorldRecord) error {
	s := l.s
	isComplete := rec.World != "" && rec.Condition != nil && rec.Timeouts != nil
	if !isComplete || s.byGeneration[rec.Generation] != nil {
		return fmt.Errorf("%w: world %q without condition or timeouts, or its generation twice",
			ErrStateFile, rec.World)
	}
	if !hasValidLayout(rec) {
		return fmt.Errorf("%w: the places of world %q do not divide its ranks", ErrStateFile, rec.World)
	}
	if rec.Preemption != nil {
		s.pool.victims.Insert(rec.Generation)
	}
	s.indexGrowth(rec)
	w := newWorld()
	w.rec = rec
	s.hosted += hostedRanks(rec.Spec)
	s.addWorld(rec.World, rec.Generation, w)
	return nil
}

// loadMember loads a member of a world, or the member record of a host.
func (l *loader) loadMember(rec *record, lastReportNs int64) error {
	w := l.s.worldOrPool(rec.seat())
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

// sameTimeouts does what proto.Equal does for messages without unknown fields, but faster: a file
// may have a million pairs.
func sameTimeouts(a, b *musterv1.Timeouts) bool {
	return a.ReportIntervalNs == b.ReportIntervalNs &&
		a.LeaseNs == b.LeaseNs &&
		a.StartNs == b.StartNs &&
		a.EvictionNs == b.EvictionNs &&
		a.DeliveryNs == b.DeliveryNs &&
		a.ProcTimeoutNs == b.ProcTimeoutNs
}

// loadStopTarget adds a target to its operation, and indexes its pending order. All worlds and
// members precede the target in the file.
func (l *loader) loadStopTarget(t *musterv1.StopTarget) error {
	s := l.s
	op := s.stops[t.Operation]
	if op == nil {
		return fmt.Errorf("%w: a target of a stop that is not in the file", ErrStateFile)
	}
	seat := id.SeatOf(t.Proc)
	op.index[seat] = len(op.targets)
	op.targets = append(op.targets, t)
	if !t.Done {
		var w *world // nil for a Detached member
		if _, rec := s.lookup(seat); rec != nil {
			w = s.worlds[seat.World]
		}
		op.countOpen(w, +1)
	}
	if isStopPending(t) {
		s.loadPending(pendingStop(t.Operation, t))
	}
	return nil
}

func (l *loader) loadEnded(rec *musterv1.WorldRecord) error {
	if rec.Condition == nil {
		return fmt.Errorf("%w: ended world %q without condition", ErrStateFile, rec.World)
	}
	l.s.addEnded(rec)
	l.endedGenerations[rec.Generation] = true
	return nil
}

// loadHost loads the record of a host, whose member record precedes it.
func (l *loader) loadHost(rec *musterv1.HostRecord) error {
	s := l.s
	_, member := s.lookup(id.Host(rec.Number))
	ok := member != nil &&
		rec.Spec != nil &&
		s.pool.byName[member.machine()] == nil &&
		s.pool.byKey[member.key()] == nil
	if !ok {
		return fmt.Errorf("%w: a host that is no member, or two hosts with one name or key", ErrStateFile)
	}
	s.indexHost(rec)
	return nil
}

// loadPlace loads a place of a world. It also indexes the pending spawn orders of the place's
// ranks, since their addressee is the place's host.
func (l *loader) loadPlace(rec *musterv1.PlaceRecord) error {
	s := l.s
	w, h := s.worlds[rec.World], s.hostAt(rec.Host)
	ok := w != nil &&
		h != nil &&
		rec.Place < PlacesOf(w.rec) &&
		h.serves(w.rec.Team)
	if !ok {
		return fmt.Errorf("%w: a place of a world or a host that is not in the file, or of different teams",
			ErrStateFile)
	}
	if rec.MemoryBytes > MaxMemory {
		return fmt.Errorf("%w: a place of world %q has more memory than any host", ErrStateFile, rec.World)
	}
	s.linkPlace(w, rec, h)
	from, to := RanksOf(w.rec, rec.Place)
	for rank := from; rank < to; rank++ {
		if slot, ok := w.members.at(rank); ok {
			if order, ok := pendingSpawn(s.recs.at(slot), s.lastReport.at(slot)); ok {
				s.loadPending(h.seat(), order)
			}
		}
	}
	return nil
}

func (l *loader) loadIdentity(rec *musterv1.AccessRecord) error {
	s := l.s
	if err := s.checkAccessRecord(rec); err != nil {
		return fmt.Errorf("%w: %w", ErrStateFile, err)
	}
	if s.access.collides(rec) {
		return fmt.Errorf("%w: two identities with one credential or host", ErrStateFile)
	}
	s.access.set(rec)
	return nil
}

func (l *loader) loadAuditEvent(e *musterv1.Event) error {
	s := l.s
	if len(s.audit) == maxAuditEvents || !s.areDrawn(e.Number) || !fits(e, MaxName+maxText) {
		return fmt.Errorf("%w: an audit event: %w", ErrStateFile, errBounds)
	}
	s.audit = append(s.audit, e)
	return nil
}

func (l *loader) loadTeam(rec *musterv1.TeamRecord) error {
	if checkTeamRecord(rec) != nil || l.s.teams.Len() == maxTeams {
		return fmt.Errorf("%w: the limits of a team: %w", ErrStateFile, errBounds)
	}
	l.s.teams.Set(rec.Team, rec)
	return nil
}

func (l *loader) loadUsage(rec *musterv1.Usage) error {
	if err := l.s.checkUsageRecord(rec); err != nil {
		return fmt.Errorf("%w: a record of usage: %w", ErrStateFile, err)
	}
	l.s.usage = append(l.s.usage, rec)
	return nil
}

// loadJob loads the record of a job. The job adds a reference to its environment, because
// environments precede jobs in a file and have counted only worlds.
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
		s.putEnvironment(environment{e.rec, e.references + 1}, false)
	}
	s.addJob(rec)
	return nil
}

// loadJobOutcomes loads a block of the outcomes of a role.
func (s *State) loadJobOutcomes(block *musterv1.JobOutcomes) error {
	j := s.job(block.Job)
	hasRole := j != nil && int(block.Role) < len(j.roles)
	isValid := hasRole && isValidOutcomeBlock(block, j.roles[block.Role].size)
	if isValid && !s.follows(partsKeepTheirFault) { // nodes of older releases refuse that kind
		isValid = tallyOf(block.Outcomes).excused == 0
	}
	if !isValid {
		return fmt.Errorf("%w: the outcomes of job %.80q: %w", ErrStateFile, block.Job, errBounds)
	}
	s.putOutcomeBlock(j.roles[block.Role], block.First, block.Outcomes)
	return nil
}

// isValidOutcomeBlock reports whether a role with so many replicas or tasks can have a block. A
// block ends with the last position that has an outcome.
func isValidOutcomeBlock(block *musterv1.JobOutcomes, roleSize uint32) bool {
	n := len(block.Outcomes) / outcomeBytes
	kindAt := func(i int) byte { return block.Outcomes[i*outcomeBytes] }
	for i := range n {
		if kindAt(i) > outcomeExcused {
			return false
		}
	}
	return n > 0 && n <= outcomesPerBlock &&
		len(block.Outcomes) == n*outcomeBytes &&
		kindAt(n-1) != noOutcome &&
		block.First%outcomesPerBlock == 0 &&
		uint64(block.First)+uint64(n) <= uint64(roleSize) &&
		len(block.ProtoReflect().GetUnknown()) == 0
}

// Phases 2 and 3: the derived indexes and the check.

// finish does all that remains after the last record, and returns the state if it is valid.
func (l *loader) finish() (*State, error) {
	if l.lastKey.kind == 0 {
		return nil, fmt.Errorf("%w: holds no record", ErrStateFile)
	}
	if l.checker == nil {
		l.deriveIndexes()
	}
	if l.checkErr == nil {
		l.checkErr = l.checker.finish()
	}
	if l.checkErr != nil {
		return nil, fmt.Errorf("%w: %w", ErrStateFile, l.checkErr)
	}
	return l.s, nil
}

// checkNext does a small part of the work of finish in advance. Call it when all records are
// loaded. Only finish returns an error that checkNext has found.
func (l *loader) checkNext() {
	switch {
	case l.checker == nil:
		l.deriveIndexes()
	case l.checkErr == nil:
		_, l.checkErr = l.checker.step()
	}
}

// deriveIndexes computes the indexes that need all records, and creates the checker.
func (l *loader) deriveIndexes() {
	s := l.s
	slices.SortFunc(s.ended, func(a, b *musterv1.WorldRecord) int { return cmp.Compare(a.Ended, b.Ended) })
	s.sortPending()
	l.derivePool()
	s.deriveJobIndexes()
	s.environmentBytes = s.sumEnvironments()
	s.entry.effects = Effects{} // no entry has caused them
	l.checker = newChecker(s)
}

// derivePool computes the room of the hosts, and which worlds wait for hosts.
func (l *loader) derivePool() {
	s := l.s
	for number := range s.pool.members.members.from(0) {
		if h := s.hostAt(number); h != nil {
			s.offerRoom(h)
		}
	}
	for name, w := range s.worldsFrom("") {
		// The shape cannot wait for the checker: the list of vacant places might not fit in memory.
		if err := ValidateShape(w.rec.Spec.GetShape()); err != nil {
			l.checkErr = fmt.Errorf("world %s: %w", name, err)
			return
		}
		s.updateWaiting(w)
		if len(w.vacant) > 0 {
			s.countDemandFor(w)
		}
	}
	// The rules of version 1 have placed every world that fits before the state was saved.
	s.pool.grown = false
}

// deriveJobIndexes lists the ended jobs, the dependencies of the others, and the worlds of each
// role.
func (s *State) deriveJobIndexes() {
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
			r.indexWorld(position, w)
		}
	}
}

// A restore loads its file in chunks, one for each command. rules_log_restore.go has the rules.

// stagedRestore is a restore in progress. It is part of the state but of no snapshot, so no
// snapshot is taken until it ends.
type stagedRestore struct {
	begin  *musterv1.RestoreBegin
	seq    uint64 // of the last chunk
	lastNs int64  // clock at the last chunk, or at the beginning
	file   *chunkReader
}

// putStagedRestore stages a restore, in place of any other. Its file may follow rules up to
// maxVersion.
func (s *State) putStagedRestore(b *musterv1.RestoreBegin, maxVersion uint32) {
	s.staged = &stagedRestore{begin: b, lastNs: s.core.ClockNs, file: newChunkReader(maxVersion)}
	s.entry.digest.message(b)
}

// putRestoreChunk adds the next chunk to the staged restore. The digest covers the chunk instead of
// the records in it. After an error, the caller must drop the restore.
func (s *State) putRestoreChunk(c *musterv1.RestoreChunk) error {
	s.staged.seq = c.GetSeq()
	s.staged.lastNs = s.core.ClockNs
	s.entry.digest.message(c)
	return s.staged.file.add(c.GetPacked())
}

// hashRestoredFile adds the checksum of a file to the digest, once the file has replaced the state.
func (s *State) hashRestoredFile(t *musterv1.SnapshotTrailer) { s.entry.digest.sum.Write(t.GetSum()) }

// CheckChunks returns the error with which a restore would refuse a file of these chunks, whatever
// the present state is.
func CheckChunks(h *musterv1.SnapshotHeader, chunks [][]byte, t *musterv1.SnapshotTrailer) error {
	c := newChunkReader(MachineVersion)
	for _, packed := range chunks {
		if err := c.add(packed); err != nil {
			return err
		}
	}
	_, err := c.finish(h, t)
	return err
}

// chunkReader builds a State from a file in chunks. Its errors wrap ErrStateFile. A reader that has
// returned an error must not be used again.
type chunkReader struct {
	sum      recordSum
	loader   *loader
	unpacker unpacker
}

func newChunkReader(maxVersion uint32) *chunkReader {
	c := &chunkReader{sum: newRecordSum(), loader: newLoader(maxVersion)}
	c.loader.restoring = true
	return c
}

// add loads the next chunk. An empty chunk checks another part of the loaded state.
func (c *chunkReader) add(packed []byte) error {
	records, ok := c.unpacker.unpack(packed)
	if !ok {
		return fmt.Errorf("%w: a chunk cannot be unpacked: send the file again", ErrStateFile)
	}
	if len(records) == 0 {
		c.loader.checkNext()
	}
	for _, body := range records {
		if err := c.loader.add(body); err != nil {
			return err
		}
		c.sum.add(body)
	}
	return nil
}

// finish completes the check, and returns the state of the file. The header and the trailer must
// match the records.
func (c *chunkReader) finish(h *musterv1.SnapshotHeader, t *musterv1.SnapshotTrailer) (*State, error) {
	if err := c.sum.check(t); err != nil {
		return nil, err
	}
	file, err := c.loader.finish()
	if err != nil {
		return nil, err
	}
	matchesHeader := file.core.Epoch != 0 &&
		file.core.Epoch == h.GetEpoch() &&
		file.core.Number == h.GetNumber() &&
		file.core.ClusterId == h.GetClusterId() &&
		string(file.digest[:]) == string(h.GetDigest())
	if !matchesHeader {
		return nil, fmt.Errorf("%w: the header does not match the records", ErrStateFile)
	}
	return file, nil
}
