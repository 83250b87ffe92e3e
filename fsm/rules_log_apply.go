package fsm

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Applying an entry: the way from the log to the rule of each command.
//
// Apply treats an entry by the first case that fits:
//
//	the entry                               result
//	has an unknown format or command        an error; the node may apply no later entry
//	has a TermStart and no other command    a leadership term begins (applyTermStart)
//	was made for another term or epoch      it is dropped, and changes nothing (isStaleEntry)
//	any other                               the clock moves, old records are dropped, and the
//	                                        commands are applied in order (applyCommands)
//
// An epoch begins with the first term of a cluster, and with each restore. Each command takes these
// steps, and has exactly one outcome:
//
//  1. The rights of its caller are checked (authorizeCommand).
//  2. During a restore, most commands are refused or ignored (applyWhileStaged).
//  3. The rule of the command runs. applyCommand lists all rules.
//  4. The worlds and jobs that the rule has touched are settled (settle).
//
// A rule that panics does not stop the node: its command is refused (applyGuarded). The version of
// the rules moves only at the start of a term (versionForTerm) and at a restore.
//
// The file ends with the rules for the system as a whole: terms, nodes, and the phase.
//
// Scripts: clock.txt, dropped.txt, upgrade_scheduler.txt, stop_everything.txt,
// stop_empty_system.txt and start_again.txt.

// EntryFormat is the version of the entry format.
const EntryFormat = 1

// Apply applies the entry at a Raft index, written in a Raft term. It returns an error if this
// binary does not know the entry's format, a command, or the rules that a new term follows. Then
// nothing has changed, and no later entry may be applied.
func (s *State) Apply(index, raftTerm uint64, e *musterv1.Entry) (Applied, error) {
	if err := checkEntryIsKnown(index, e); err != nil {
		return Applied{}, err
	}
	s.entry.wallMs = e.WallMs
	s.entry.effects = Effects{}
	s.entry.broken = nil
	s.entry.occasions = nil
	s.entry.rights = Rights{}
	s.entry.caller = ""
	s.beginEntryDigest(index)

	var outcomes []*musterv1.Outcome
	termStart := onlyTermStart(e)
	switch {
	case termStart != nil:
		s.entry.wallMs = int64(seedNumber(termStart.UnixMicros) / 1000)
		if err := s.applyTermStart(termStart, raftTerm); err != nil {
			return Applied{}, fmt.Errorf("entry %d: %w", index, err)
		}
		outcomes = []*musterv1.Outcome{{}}
	case s.isStaleEntry(e, raftTerm):
		return Applied{Dropped: true}, nil
	default:
		s.core.BareTermStarts = 0
		s.advanceClusterClock(e)
		outcomes = s.applyCommands(e)
	}
	s.endEntryDigest(outcomes)
	return Applied{Outcomes: outcomes, Effects: s.entry.effects, Broken: s.entry.broken}, nil
}

// Applied is the result of an entry.
type Applied struct {
	// Outcomes has one outcome for each command, in order. It is nil if the entry was dropped.
	Outcomes []*musterv1.Outcome
	// Dropped reports that the entry was made in another term or epoch, and has changed nothing.
	Dropped bool
	Effects Effects
	// Broken describes the rules that panicked, for the node's log. These texts are not part of the
	// state, since panics differ between binaries.
	Broken []string
}

// Effects show the leader what an entry has changed, so that it need not search the state. They
// contain no decisions: a new leader finds the same facts in the state.
type Effects struct {
	// Timers are the deadlines that are new or earlier than before.
	Timers []Timer
	// Orders names the members that have new pending orders.
	Orders []*musterv1.ProcRef
	// Notices names the hosts whose notices have changed.
	Notices []*musterv1.ProcRef
	// Verdicts are those that members would otherwise get only with their next reports.
	Verdicts []*musterv1.Verdict
	// Ended lists the worlds that have ended.
	Ended []EndedWorld
	// Vacated lists the places that worlds have given up.
	Vacated []Vacated
	// Expired is the number of members that have expired.
	Expired int
	// LateHosts is the number of hosts that reported after most of their time to do so had passed.
	LateHosts int
	// Moved names the workers whose address or incarnation may have changed.
	Moved []*musterv1.ProcRef
	// MovedWorlds names the worlds in which all workers may have moved.
	MovedWorlds []string
	// Notify has the generations of the worlds whose receivers have new events, and 0 for the cluster.
	Notify []uint64
	// Mail has the generations of the jobs and worlds whose outboxes have changed.
	Mail []uint64
	// Pool names the parts of the pool that the scheduler must read again.
	Pool PoolChanges
	// Restored reports that a restore has replaced the state.
	Restored bool
	// Revoked reports that an identity was revoked, which makes the existing backups outdated.
	Revoked bool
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

// checkEntryIsKnown returns an error if this binary does not know the format of e, or one of its
// commands. An unknown command is decoded without a body.
func checkEntryIsKnown(index uint64, e *musterv1.Entry) error {
	if e.GetFormat() != EntryFormat {
		return fmt.Errorf("entry %d has format %d, this binary knows %d: run a newer version",
			index, e.GetFormat(), EntryFormat)
	}
	for i, c := range e.Commands {
		if c.GetBody() == nil {
			return fmt.Errorf("entry %d: this binary does not know command %d: run a newer version", index, i)
		}
	}
	return nil
}

// onlyTermStart returns the TermStart of an entry that has no other command, and otherwise nil.
func onlyTermStart(e *musterv1.Entry) *musterv1.TermStart {
	if len(e.Commands) != 1 {
		return nil
	}
	return e.Commands[0].GetTermStart()
}

// isStaleEntry reports whether e was made for another term or epoch than the one in which it is
// applied. A state with epoch 0 has had no term yet, so no entry can be meant for it.
func (s *State) isStaleEntry(e *musterv1.Entry, raftTerm uint64) bool {
	return e.RaftTerm != raftTerm || e.Epoch != s.core.Epoch || s.core.Epoch == 0
}

// advanceClusterClock moves the clock to the time of e, but never back. It then drops the records
// that are too old or too many. They have no timers, since every entry with commands checks them.
func (s *State) advanceClusterClock(e *musterv1.Entry) {
	beforeNs := s.core.ClockNs
	s.entry.stampNs = min(e.StampNs, maxClock)
	s.core.ClockNs = max(beforeNs, s.entry.stampNs)
	expectedMs := s.core.WallMs + (s.core.ClockNs/millisecond - beforeNs/millisecond)
	s.core.WallMs = e.WallMs
	s.keepUsageDates(expectedMs)

	s.dropStalledRestore()
	s.dropOldRequests()
	s.dropOldArchives(beforeNs)
	s.dropOldJobs()
	s.dropOldHistory()
	s.expireAllowances()
}

// applyCommands applies an entry's commands in order. If a command completes a restore, the later
// ones were meant for the earlier state, so they are dropped.
func (s *State) applyCommands(e *musterv1.Entry) []*musterv1.Outcome {
	outcomes := make([]*musterv1.Outcome, len(e.Commands))
	for i, c := range e.Commands {
		if s.core.Epoch != e.Epoch {
			outcomes[i] = refuse(musterv1.Reason_REASON_DROPPED,
				"the state was restored just before: send the request again")
			continue
		}
		// Successive commands of members may add their ranks to one event. Any other command first
		// closes the open events.
		if i > 0 {
			eventsStayOpen := sharesEvents(c) && sharesEvents(e.Commands[i-1])
			if !eventsStayOpen {
				s.emitGathered()
			}
		}
		outcomes[i] = s.applyGuarded(c)
	}
	s.emitGathered()
	return outcomes
}

// applyGuarded applies a command, and settles the worlds that it has changed. If a rule panics, the
// command is refused on every node alike, so that no request can stop the nodes.
func (s *State) applyGuarded(c *musterv1.Command) (out *musterv1.Outcome) {
	defer func() {
		if r := recover(); r != nil {
			out = s.refuseBrokenCommand(c, r)
		}
	}()
	out = s.withoutEarlyDetail(s.applyCommand(c))
	s.settle()
	if s.pool.deferrals.begins.Len() > 0 {
		s.passBeginTimes()
		s.settle()
	}
	if len(s.entry.occasions) > 0 {
		s.fileMail()
	}
	s.hashChangedWorlds() // under the guard, so a record that cannot be encoded breaks only this command
	return out
}

// refuseBrokenCommand ends a command whose rule has panicked. The writes before the panic stay, but
// the worlds and jobs that still wait to be settled or hashed are skipped.
func (s *State) refuseBrokenCommand(c *musterv1.Command, panicValue any) *musterv1.Outcome {
	s.clearTouched()
	s.clearTouchedJobs()
	s.entry.occasions = nil
	s.skipChangedWorlds() // the panic may have come from encoding one of them
	s.entry.broken = append(s.entry.broken, fmt.Sprintf("%T at number %d: %v", c.Body, s.core.Number, panicValue))
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_RULE_BROKEN, Text: "a rule broke: see the log of any node"})
	return refuse(musterv1.Reason_REASON_INTERNAL,
		"a rule broke while this was applied, at number %d: please report it with the log of a node", s.core.Number)
}

// applyCommand checks the rights of the caller, and runs the rule of the command. The check comes
// first, so that no path can avoid it.
func (s *State) applyCommand(c *musterv1.Command) *musterv1.Outcome {
	rights, refusal := s.authorizeCommand(c)
	s.entry.rights = rights
	s.entry.caller = namedCaller(c)
	if refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if s.staged != nil {
		out, handled := s.applyWhileStaged(c)
		if handled {
			return out
		}
	}
	switch c := c.Body.(type) {
	case *musterv1.Command_Tick: // the entry has moved the clock already
		if c.Tick.GetPaused() {
			s.beginGrace()
		}
		if c.Tick.GetStopping() {
			s.extendLeases()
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
	case *musterv1.Command_SetGroupRule:
		return s.applySetGroupRule(c.SetGroupRule)
	case *musterv1.Command_Vouch:
		return s.applyVouch(c.Vouch)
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
		return s.placeGang(c.PlaceGang.GetPlaces())
	case *musterv1.Command_Preempt:
		return s.applyPreempt(c.Preempt)
	case *musterv1.Command_Grow:
		if c.Grow != nil && c.Grow.HasRoomToMove != nil && s.follows(movesAwaitRoom) {
			return s.applyRoomToMove(c.Grow)
		}
		return s.applyGrow(c.Grow)
	case *musterv1.Command_CollectiveFinding:
		return s.applyCollectiveFinding(c.CollectiveFinding)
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
	case *musterv1.Command_Defer:
		return s.applyDefer(c.Defer)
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

// namedCaller returns the caller that the events of a command name. It is empty for the commands of
// members, whose events name the member already.
func namedCaller(c *musterv1.Command) string {
	switch c.Body.(type) {
	case *musterv1.Command_Join, *musterv1.Command_Leave, *musterv1.Command_Hello,
		*musterv1.Command_Answers, *musterv1.Command_Take:
		return ""
	}
	return CallerName(c.Caller)
}

// Terms and nodes.

// applyTermStart begins a leadership term, which may move the state to newer rules. The first term
// initialises a new cluster. applyTermStart returns an error if this binary does not know the rules
// of the term.
func (s *State) applyTermStart(t *musterv1.TermStart, raftTerm uint64) error {
	version := s.versionForTerm(t)
	if version > MachineVersion {
		return fmt.Errorf("the rules are at version %d, this binary knows %d: run a newer version",
			version, MachineVersion)
	}
	isNew := s.core.Epoch == 0
	leavesVersion1 := !s.follows(LeaderSchedules) && version >= LeaderSchedules
	if !s.follows(CredentialsExpireByDate) && version >= CredentialsExpireByDate {
		// The dates count from the wall clock of the previous leader or of the new one, whichever is
		// later. Only a clock that is behind would do harm.
		s.dateCredentials(max(s.core.WallMs, s.entry.wallMs))
	}
	if !s.follows(hostsVouchForUsers) && version >= hostsVouchForUsers {
		s.liftEarlierBars()
	}
	isUpgrade := !isNew && version > s.core.MachineVersion
	if !s.follows(arraysAgeAsOne) && version >= arraysAgeAsOne {
		for _, w := range s.pool.waiting.Items() {
			s.worldChanged(w) // the scheduler sees the age of a task differently
		}
	}
	s.core.MachineVersion = version
	formerMs := s.core.WallMs
	s.core.WallMs = s.entry.wallMs
	if isUpgrade && s.follows(execsKeepHistory) {
		s.resizeEvents()
	}
	switch {
	case isNew:
		s.bootstrapCluster(t)
	case leavesVersion1:
		s.leaveVersion1()
		s.seedNewSettings(t.Settings)
	}
	s.reviewAllowances()
	s.openOlderLedgers()
	s.keepUsageDates(formerMs)
	s.adoptSecret(t, isNew)
	s.beginGrace()
	s.core.BareTermStarts++
	s.staged = nil // an unfinished restore ends with its term
	if name := clipTo(t.Node, MaxName); name != "" {
		s.emit(&musterv1.Event{
			Kind: musterv1.Event_KIND_LEADER, Machine: name, RaftTerm: raftTerm,
			Text: fmt.Sprintf("node %s leads in term %d", name, raftTerm),
		})
	}
	return nil
}

// versionForTerm returns the version of the rules that a term follows. That is the newest version
// which the leader and all voters know, but the version never goes back. A new cluster begins with
// the version of its first leader.
func (s *State) versionForTerm(t *musterv1.TermStart) uint32 {
	knownToAll := min(s.commonMachineVersion(t.Voters), t.MachineVersion)
	version := max(s.core.MachineVersion, knownToAll, 1)
	if s.core.Epoch == 0 {
		return max(version, t.MachineVersion)
	}
	return version
}

// commonMachineVersion returns the newest version of the rules that all voters know. It returns 0
// if a voter has not registered.
func (s *State) commonMachineVersion(voters []string) uint32 {
	version := uint32(0)
	for i, serverID := range voters {
		node := s.nodes[serverID]
		if node == nil {
			return 0
		}
		if i == 0 || node.MachineVersion < version {
			version = node.MachineVersion
		}
	}
	return version
}

// bootstrapCluster gives an empty state its ids, its first number and its settings, which all come
// from the first leader.
func (s *State) bootstrapCluster(t *musterv1.TermStart) {
	s.core.ClusterId = t.ClusterId
	s.core.Epoch = max(seedNumber(t.UnixMicros), 1) // 0 means that there is no cluster yet
	s.core.Number = s.core.Epoch
	s.core.ExecutionId = t.ExecutionId
	defaults := DefaultSettings()
	if !s.follows(LeaderSchedules) {
		defaults = version1Settings()
	}
	s.core.Settings = cmp.Or(t.Settings, defaults)
	s.core.Phase = musterv1.Phase_PHASE_RUNNING
}

// maxNodeBytes limits the record of a node.
const maxNodeBytes = 8 * MaxName

// applyNodeStart registers a node that has started. Its record has the newest version of the rules
// that it knows.
func (s *State) applyNodeStart(start *musterv1.NodeStart) *musterv1.Outcome {
	rec := start.GetNode()
	if rec.GetServerId() == "" {
		return refuseField(musterv1.Reason_REASON_INVALID, "node.server_id", "missing")
	}
	if size := proto.Size(rec); size > maxNodeBytes {
		return refuseField(musterv1.Reason_REASON_INVALID, "node", "has %d bytes: at most %d", size, maxNodeBytes)
	}
	// A node that has lost its disk has a new server id, so its earlier record is obsolete.
	for serverID, old := range sorted(s.nodes) {
		if old.Name == rec.GetName() && serverID != rec.GetServerId() {
			s.dropNode(serverID)
		}
	}
	s.putNode(rec)
	return &musterv1.Outcome{}
}

// The phase of the system.
//
//	from       to         when                        decided by
//	Running    Stopping   everything is to stop       stopEverything
//	Stopping   Stopped    the last world has ended    settlePhase
//	Stopped    Running    a caller starts it again    applyStart

// stopEverything stops all jobs, worlds and Detached members, and then the system. It returns the
// stop operation, or 0 if the system has stopped already. With a timeout of 0, each world keeps its
// own timeout. A second stop joins the first one, and may shorten it. There 0 stands for the
// cluster's proc-timeout.
func (s *State) stopEverything(timeout int64, reason string) uint64 {
	switch s.core.Phase {
	case musterv1.Phase_PHASE_STOPPED:
		return 0
	case musterv1.Phase_PHASE_STOPPING:
		if timeout != 0 || !s.follows(repeatedStopKeepsGraces) {
			s.shortenStop(s.stops[s.core.SystemStop], s.procTimeout(timeout, nil))
		}
		return s.core.SystemStop
	}
	s.setPhase(musterv1.Phase_PHASE_STOPPING, reason)
	end := stoppedCondition("the system was stopped: " + reason)
	s.endAllJobs(end)
	var running []*world
	for _, w := range s.worldsFrom("") {
		if w.rec.Stop == 0 {
			running = append(running, w)
			continue
		}
		// The world stops or restarts already. It keeps that operation, and ends after it.
		s.endInsteadOfRestart(w, end)
		s.shortenWorldStop(s.stops[w.rec.Stop], w, s.procTimeout(timeout, w), timeout != 0)
	}
	return s.beginStop(endAll(running, end), true, timeout, reason)
}

// settlePhase completes the stop of the system once its operation is done and all worlds have
// ended. Detached members that are still there are dropped.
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

// applyStart starts a stopped system again, as a new execution. The records of ended worlds are
// kept.
func (s *State) applyStart(q *musterv1.StartRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		switch s.core.Phase {
		case musterv1.Phase_PHASE_RUNNING:
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"the system runs already, as execution %s", s.core.ExecutionId)
		case musterv1.Phase_PHASE_STOPPING:
			return refuse(musterv1.Reason_REASON_SYSTEM_STOPPING,
				"the system is still stopping: start it when it has stopped")
		}
		if n := len(q.GetExecutionId()); n > MaxName {
			return refuseField(musterv1.Reason_REASON_INVALID, "execution_id", "%d bytes: at most %d", n, MaxName)
		}
		s.core.ExecutionId = q.GetExecutionId()
		s.core.SystemStop = 0
		s.setPhase(musterv1.Phase_PHASE_RUNNING, "execution "+q.GetExecutionId())
		s.forgetStops()
		answer := &musterv1.StartResponse{ExecutionId: s.core.ExecutionId, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_Start{Start: answer}}
	})
}

// setPhase changes the phase of the system, and emits an event with the text.
func (s *State) setPhase(p musterv1.Phase, text string) {
	s.core.Phase = p
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_PHASE, Text: PhaseName(p) + ": " + text})
}
