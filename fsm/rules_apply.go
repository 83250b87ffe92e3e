package fsm

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// EntryFormat is the version of the entry format.
const EntryFormat = 1

// Applied is the result of an entry.
type Applied struct {
	// One per command, in order; nil if the entry was dropped.
	Outcomes []*musterv1.Outcome
	// The entry was made in another term or epoch, and changed nothing.
	Dropped bool
	Effects Effects
	// Rules that panicked, for the node's log. They are not part of the state, since panics differ
	// between binaries.
	Broken []string
}

// Effects tell the leader what an entry has changed, so that it need not search the state. They
// hold no decisions: a new leader finds the same in the state.
type Effects struct {
	// Deadlines that are new or earlier than before.
	Timers []Timer
	// Members with new pending orders.
	Orders []*musterv1.ProcRef
	// Hosts whose notices have changed.
	Notices []*musterv1.ProcRef
	// Verdicts that members would otherwise get with their next reports.
	Verdicts []*musterv1.Verdict
	// Worlds that have ended.
	Ended []EndedWorld
	// Places that worlds have given up.
	Vacated []Vacated
	// Number of members that expired.
	Expired int
	// Number of hosts that reported after most of their time to do so had passed.
	LateHosts int
	// Workers whose address or incarnation may have changed, and worlds in which that holds for all of
	// them.
	Moved       []*musterv1.ProcRef
	MovedWorlds []string
	// Worlds by generation, and 0 for the cluster, whose receivers have new events.
	Notify []uint64
	// The parts of the pool that the scheduler must read again.
	Pool PoolChanges
	// A restore has replaced the state.
	Restored bool
}

// EndedWorld is a world that has ended, with the hosts that had its places or were reserved for it.
type EndedWorld struct {
	*musterv1.WorldEnded
	Hosts []*musterv1.ProcRef
}

// Vacated is a host that has had a place of a world.
type Vacated struct {
	Generation uint64
	Host       *musterv1.ProcRef
}

// Apply applies the entry at a Raft index, written in a Raft term. It returns an error if this
// binary does not know the entry's format or a command. Then nothing has changed, and no later
// entry may be applied.
func (s *State) Apply(index, raftTerm uint64, e *musterv1.Entry) (Applied, error) {
	if e.GetFormat() != EntryFormat {
		return Applied{}, fmt.Errorf("entry %d has format %d, this binary knows %d: run a newer version", index, e.GetFormat(), EntryFormat)
	}
	for i, c := range e.Commands {
		if c.GetBody() == nil {
			return Applied{}, fmt.Errorf("entry %d: this binary does not know command %d: run a newer version", index, i)
		}
	}
	s.entry.wallMs, s.entry.effects, s.entry.broken = e.WallMs, Effects{}, nil
	s.entry.rights, s.entry.caller = Rights{}, ""
	s.entry.digest.begin(s.digest, index)

	var outcomes []*musterv1.Outcome
	if start := onlyTermStart(e); start != nil {
		s.entry.wallMs = int64(seed(start.UnixMicros) / 1000)
		if err := s.applyTermStart(start, raftTerm); err != nil {
			return Applied{}, fmt.Errorf("entry %d: %w", index, err)
		}
		outcomes = []*musterv1.Outcome{{}}
	} else {
		if e.RaftTerm != raftTerm || e.Epoch != s.core.Epoch || s.core.Epoch == 0 {
			return Applied{Dropped: true}, nil
		}
		s.entry.stampNs = min(e.StampNs, maxClock)
		before := s.core.ClockNs
		s.core.ClockNs, s.core.WallMs = max(s.core.ClockNs, s.entry.stampNs), e.WallMs
		s.core.BareTermStarts = 0
		s.dropStalledRestore()
		s.dropOldRequests()
		s.dropOldArchives(before)
		s.dropOldJobs()
		s.dropOldHistory()
		outcomes = s.applyCommands(e)
	}
	s.digest = s.entry.digest.end(s, outcomes)
	return Applied{Outcomes: outcomes, Effects: s.entry.effects, Broken: s.entry.broken}, nil
}

// applyCommands applies an entry's commands in order. The commands after one that completes a
// restore were meant for the earlier state, so they are dropped.
func (s *State) applyCommands(e *musterv1.Entry) []*musterv1.Outcome {
	outcomes := make([]*musterv1.Outcome, len(e.Commands))
	for i, c := range e.Commands {
		if s.core.Epoch != e.Epoch {
			outcomes[i] = refuse(musterv1.Reason_REASON_DROPPED, "the state was restored just before: send the request again")
			continue
		}
		if i > 0 && (!sharesEvents(c) || !sharesEvents(e.Commands[i-1])) {
			s.emitGathered()
		}
		outcomes[i] = s.applyGuarded(c)
	}
	s.emitGathered()
	return outcomes
}

// onlyTermStart returns the TermStart of an entry that has no other command; else nil.
func onlyTermStart(e *musterv1.Entry) *musterv1.TermStart {
	if len(e.Commands) != 1 {
		return nil
	}
	return e.Commands[0].GetTermStart()
}

// applyGuarded applies a command and settles the worlds that it has changed. If a rule panics, the
// command is refused, on every node alike, so that no request can stop the nodes.
func (s *State) applyGuarded(c *musterv1.Command) (out *musterv1.Outcome) {
	defer func() {
		if r := recover(); r != nil {
			s.clearTouched()
			s.clearTouchedJobs()
			s.entry.digest.takeWorlds() // one of them may be what cannot be encoded
			s.entry.broken = append(s.entry.broken, fmt.Sprintf("%T at number %d: %v", c.Body, s.core.Number, r))
			s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_RULE_BROKEN, Text: "a rule broke: see the log of any node"})
			out = refuse(musterv1.Reason_REASON_INTERNAL, "a rule broke while this was applied, at number %d: please report it with the log of a node", s.core.Number)
		}
	}()
	out = s.applyCommand(c)
	s.settle()
	s.entry.digest.flushWorlds() // here, where a record that cannot be encoded only breaks this command
	return out
}

// namedCaller returns the caller that the events of a command name. Those of members name the
// member already.
func namedCaller(c *musterv1.Command) string {
	switch c.Body.(type) {
	case *musterv1.Command_Join, *musterv1.Command_Leave, *musterv1.Command_Hello, *musterv1.Command_Answers, *musterv1.Command_Take:
		return ""
	}
	return CallerName(c.Caller)
}

func (s *State) applyCommand(c *musterv1.Command) *musterv1.Outcome {
	rights, refusal := s.authorizeCommand(c) // first, so that no other path can avoid it
	if s.entry.rights, s.entry.caller = rights, namedCaller(c); refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if s.staged != nil {
		if out, handled := s.applyWhileStaged(c); handled {
			return out
		}
	}
	switch c := c.Body.(type) {
	case *musterv1.Command_Tick:
		if c.Tick.GetPaused() {
			s.beginGrace()
		}
		return &musterv1.Outcome{}
	case *musterv1.Command_Join:
		return s.applyJoin(c.Join)
	case *musterv1.Command_Leave:
		return s.applyLeave(c.Leave)
	case *musterv1.Command_UpsertWorld:
		return s.applyUpsertWorld(c.UpsertWorld)
	case *musterv1.Command_Stop:
		return s.applyStop(c.Stop)
	case *musterv1.Command_Hello:
		return s.applyHello(c.Hello)
	case *musterv1.Command_Report:
		return s.applyReport(c.Report)
	case *musterv1.Command_Expire:
		return s.applyExpire(c.Expire)
	case *musterv1.Command_Due:
		return s.applyDue(c.Due)
	case *musterv1.Command_NodeStart:
		return s.applyNodeStart(c.NodeStart)
	case *musterv1.Command_RestoreBegin:
		return s.applyRestoreBegin(c.RestoreBegin)
	case *musterv1.Command_RestoreChunk:
		return s.applyRestoreChunk(c.RestoreChunk)
	case *musterv1.Command_RestoreCommit:
		return s.applyRestoreCommit(c.RestoreCommit)
	case *musterv1.Command_RestoreAbort:
		return s.applyRestoreAbort(c.RestoreAbort)
	case *musterv1.Command_Answers:
		return s.applyAnswers(c.Answers)
	case *musterv1.Command_Undeliverable:
		return s.applyUndeliverable(c.Undeliverable)
	case *musterv1.Command_Restart:
		return s.applyRestart(c.Restart)
	case *musterv1.Command_DeleteWorld:
		return s.applyDeleteWorld(c.DeleteWorld)
	case *musterv1.Command_Start:
		return s.applyStart(c.Start)
	case *musterv1.Command_Set:
		return s.applySet(c.Set)
	case *musterv1.Command_ScheduleHost:
		return s.applyScheduleHost(c.ScheduleHost)
	case *musterv1.Command_ReleaseAlarm:
		return s.applyReleaseAlarm(c.ReleaseAlarm)
	case *musterv1.Command_Brake:
		return s.applyBrake(c.Brake)
	case *musterv1.Command_Notified:
		return s.applyNotified(c.Notified)
	case *musterv1.Command_Invite:
		return s.applyInvite(c.Invite)
	case *musterv1.Command_Take:
		return s.applyTake(c.Take)
	case *musterv1.Command_OpenBrowser:
		return s.applyOpenBrowser(c.OpenBrowser)
	case *musterv1.Command_CloseBrowser:
		return s.applyCloseBrowser()
	case *musterv1.Command_Revoke:
		return s.applyRevoke(c.Revoke)
	case *musterv1.Command_Secure:
		return s.applySecure(c.Secure)
	case *musterv1.Command_Rotate:
		return s.applyRotate(c.Rotate)
	case *musterv1.Command_Retire:
		return s.applyRetire()
	case *musterv1.Command_Reseal:
		return s.applyReseal(c.Reseal)
	case *musterv1.Command_Place:
		return s.applyPlace(c.Place)
	case *musterv1.Command_PlaceGang:
		return s.placeTogether(c.PlaceGang.GetPlaces())
	case *musterv1.Command_Preempt:
		return s.applyPreempt(c.Preempt)
	case *musterv1.Command_Grow:
		return s.applyGrow(c.Grow)
	case *musterv1.Command_GpuFindings:
		return s.applyGPUFindings(c.GpuFindings)
	case *musterv1.Command_Postpone:
		return s.applyPostpone(c.Postpone)
	case *musterv1.Command_KeepArchive:
		return s.applyKeepArchive(c.KeepArchive)
	case *musterv1.Command_SetTeam:
		return s.applySetTeam(c.SetTeam)
	case *musterv1.Command_SetPriority:
		return s.applySetPriority(c.SetPriority)
	case *musterv1.Command_SetTimeLimit:
		return s.applySetTimeLimit(c.SetTimeLimit)
	case *musterv1.Command_Exec:
		return s.applyExec(c.Exec)
	case *musterv1.Command_SubmitJob:
		return s.applySubmitJob(c.SubmitJob)
	case *musterv1.Command_ChangeJob:
		return s.applyChangeJob(c.ChangeJob)
	default: // a TermStart with other commands
		return refuse(musterv1.Reason_REASON_INVALID, "%T must be the only command of its entry", c)
	}
}

// applyTermStart begins a leadership term. The first one initialises the state of a new cluster. It
// returns an error if the voters follow rules that this binary does not know.
func (s *State) applyTermStart(t *musterv1.TermStart, raftTerm uint64) error {
	// The leader must know the new version, too.
	version := max(s.core.MachineVersion, min(s.commonMachineVersion(t.Voters), t.MachineVersion), 1)
	if s.core.Epoch == 0 {
		version = max(version, t.MachineVersion)
	}
	if version > MachineVersion {
		return fmt.Errorf("the rules are at version %d, this binary knows %d: run a newer version", version, MachineVersion)
	}
	upgrades := !s.follows(LeaderSchedules) && version >= LeaderSchedules
	if !s.follows(CredentialsExpireByDate) && version >= CredentialsExpireByDate {
		// The later of two leaders' clocks, since only one that is behind would do harm.
		s.dateCredentials(max(s.core.WallMs, s.entry.wallMs))
	}
	s.core.MachineVersion, s.core.WallMs = version, s.entry.wallMs
	isNew := s.core.Epoch == 0
	if isNew {
		s.core.ClusterId = t.ClusterId
		s.core.Epoch = max(seed(t.UnixMicros), 1) // 0 means that there is no cluster yet
		s.core.Number = s.core.Epoch
		s.core.ExecutionId = t.ExecutionId
		defaults := DefaultSettings()
		if !s.follows(LeaderSchedules) {
			defaults = version1Settings()
		}
		s.core.Settings = cmp.Or(t.Settings, defaults)
		s.core.Phase = musterv1.Phase_PHASE_RUNNING
	} else if upgrades {
		s.leaveVersion1()
		s.seedNewSettings(t.Settings)
	}
	s.reviewAllowances()
	s.adoptSecret(t, isNew)
	s.beginGrace()
	s.core.BareTermStarts++
	s.staged = nil
	if name := clipTo(t.Node, MaxName); name != "" {
		s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_LEADER, Machine: name, RaftTerm: raftTerm, Text: fmt.Sprintf("node %s leads in term %d", name, raftTerm)})
	}
	return nil
}

// commonMachineVersion returns the newest version of the rules that all voters know; 0 if a voter
// has not registered.
func (s *State) commonMachineVersion(voters []string) uint32 {
	version := uint32(0)
	for i, v := range voters {
		n := s.nodes[v]
		if n == nil {
			return 0
		}
		if i == 0 || n.MachineVersion < version {
			version = n.MachineVersion
		}
	}
	return version
}

// maxNode bounds the record of a node, in bytes.
const maxNode = 8 * MaxName

// applyNodeStart registers a node that has started.
func (s *State) applyNodeStart(n *musterv1.NodeStart) *musterv1.Outcome {
	rec := n.GetNode()
	if rec.GetServerId() == "" {
		return refuseField(musterv1.Reason_REASON_INVALID, "node.server_id", "missing")
	}
	if n := proto.Size(rec); n > maxNode {
		return refuseField(musterv1.Reason_REASON_INVALID, "node", "has %d bytes: at most %d", n, maxNode)
	}
	// A node that has lost its disk has a new server id, so its earlier record is obsolete.
	for key, old := range sorted(s.nodes) {
		if old.Name == rec.GetName() && key != rec.GetServerId() {
			s.entry.digest.dropped("node", old)
			delete(s.nodes, key)
		}
	}
	s.nodes[rec.GetServerId()] = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Node{Node: rec}})
	return &musterv1.Outcome{}
}

// stopEverything stops all worlds and all Detached members, and then the system. It returns the
// operation; 0 if the system has stopped already.
func (s *State) stopEverything(timeout int64, reason string) uint64 {
	switch s.core.Phase {
	case musterv1.Phase_PHASE_STOPPED:
		return 0
	case musterv1.Phase_PHASE_STOPPING:
		s.hasten(s.stops[s.core.SystemStop], s.procTimeout(timeout, nil))
		return s.core.SystemStop
	}
	s.setPhase(musterv1.Phase_PHASE_STOPPING, reason)
	end := stopped("the system was stopped: " + reason)
	s.endAllJobs(end)
	var running []*world
	for _, w := range s.worldsFrom("") {
		if w.rec.Stop != 0 {
			s.endInstead(w, end)
			s.hastenWorld(s.stops[w.rec.Stop], w, s.procTimeout(timeout, w), timeout != 0)
		} else {
			running = append(running, w)
		}
	}
	return s.beginStop(endAll(running, end), true, timeout, reason)
}

// settlePhase completes the stop of the system once all worlds have ended.
func (s *State) settlePhase() {
	op := s.stops[s.core.SystemStop]
	s.finishStop(op)
	if !op.rec.Done || len(s.worlds) > 0 {
		return
	}
	for m := range sortedMembers(s.detached) {
		s.dropDetached(m)
	}
	s.setPhase(musterv1.Phase_PHASE_STOPPED, "everything has ended")
}

// applyStart starts a stopped system again. The records of ended worlds are kept.
func (s *State) applyStart(q *musterv1.StartRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		switch s.core.Phase {
		case musterv1.Phase_PHASE_RUNNING:
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "the system runs already, as execution %s", s.core.ExecutionId)
		case musterv1.Phase_PHASE_STOPPING:
			return refuse(musterv1.Reason_REASON_SYSTEM_STOPPING, "the system is still stopping: start it when it has stopped")
		}
		if n := len(q.GetExecutionId()); n > MaxName {
			return refuseField(musterv1.Reason_REASON_INVALID, "execution_id", "%d bytes: at most %d", n, MaxName)
		}
		s.core.ExecutionId = q.GetExecutionId()
		s.core.SystemStop = 0
		s.setPhase(musterv1.Phase_PHASE_RUNNING, "execution "+q.GetExecutionId())
		s.forgetStops()
		return &musterv1.Outcome{Body: &musterv1.Outcome_Start{Start: &musterv1.StartResponse{ExecutionId: s.core.ExecutionId, Number: s.core.Number}}}
	})
}

func (s *State) setPhase(p musterv1.Phase, text string) {
	s.core.Phase = p
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_PHASE, Text: PhaseName(p) + ": " + text})
}
