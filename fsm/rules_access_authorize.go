package fsm

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Authorization: may this caller make this request?
//
// Authorize finds the rights of the caller (rules_access_rights.go), and then the row of the
// request in permit. A request without a row is refused. A function named permit… changes nothing,
// and returns nil or a refusal. Where cmp.Or lists several of them, all run, and the first refusal
// is the answer. A read of a world that the caller may not see is refused as if the world did not
// exist.
//
// Rights only decide which members a caller may be. The rules must also distinguish the processes
// of callers with the same rights, even in an open cluster. Incarnations and spawn orders are
// public, so they prove nothing. A caller speaks for a member if it has a secret that only the
// member received:
//
//	request                          may be sent by
//	Join as a host that keeps ranks  the agent with the key of the host
//	Join as a rank that a host runs  its program, which has the pass of the run
//	Join in any other seat           any caller; while a lease runs, only with the holder's key or
//	                                 with take_over
//	Leave, Hello                     the process with the nonce of the join that made the member
//	reports, confirm, stop_result    a session whose hello was accepted for the member
//	post, receipt, interest          likewise, but only the newest such session
//	held ranks, started, exited      a session whose hello was accepted for the rank's host
//
// The state alone checks the first four rows. The leader checks the others against its sessions,
// and the state checks their effects again. No answer, event or error contains a key, a nonce or a
// pass. The one exception is the spawn order, which brings the pass to its host.
//
// The scripts access.txt, teams.txt, people.txt, requests_rights.txt and impostors.txt in testdata
// show the rules. TestAuthorize_MethodsOfEachRole lists the requests of each role.

// Authorize returns the rights of a caller, and a refusal unless it may make a request. A request
// is that of a call, or a message of a session. Apply calls Authorize before each command, and
// servers call it before each read.
func (s *State) Authorize(c *musterv1.Caller, request proto.Message) (Rights, *musterv1.Refusal) {
	rightsOf := s.RightsOf
	if keepsMembership(request) {
		rightsOf = s.SessionRightsOf
	}
	r, refusal := rightsOf(c)
	if refusal != nil {
		return r, refusal
	}
	refusal = s.permit(r, request)
	if refusal != nil && s.follows(retriesOutlastRights) && s.isRetry(r, request) {
		return r, nil // the caller only gets its earlier answer again
	}
	return r, s.rewordLackOfRights(refusal)
}

// authorizeCommand is Authorize for a command of the log. The leader's own commands have no caller,
// and no caller may send them.
func (s *State) authorizeCommand(c *musterv1.Command) (Rights, *musterv1.Refusal) {
	switch body := c.Body.(type) {
	case *musterv1.Command_Join: // most commands are joins, so they avoid the reflection below
		return s.Authorize(c.Caller, body.Join)
	case *musterv1.Command_TermStart, *musterv1.Command_Tick, *musterv1.Command_Report, *musterv1.Command_Expire,
		*musterv1.Command_Due, *musterv1.Command_Undeliverable, *musterv1.Command_Brake, *musterv1.Command_NodeStart,
		*musterv1.Command_Notified, *musterv1.Command_RestoreAbort, *musterv1.Command_Reseal, *musterv1.Command_Place,
		*musterv1.Command_Preempt, *musterv1.Command_Postpone, *musterv1.Command_PlaceGang, *musterv1.Command_Grow,
		*musterv1.Command_GpuFindings, *musterv1.Command_CollectiveFinding:
		if c.Caller == nil {
			return Rights{}, nil
		}
		// With a caller, the command is refused below, since permit has no row for it.
	}
	m := c.ProtoReflect()
	bodyField := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
	return s.Authorize(c.Caller, m.Get(bodyField).Message().Interface())
}

// keepsMembership reports whether a member needs a request to find the leader, to have a session
// with it, or to leave. These requests are of no use to a caller that has not joined.
func keepsMembership(request proto.Message) bool {
	switch request.(type) {
	case *musterv1.FindLeaderRequest, *musterv1.SessionRequest, *musterv1.Hello, *musterv1.Answers,
		*musterv1.Endpoint, *musterv1.LeaveRequest:
		return true
	}
	return false
}

// permit has one row for each request. A row takes the teams and owners of the affected worlds,
// hosts and identities from the state.
func (s *State) permit(r Rights, request proto.Message) *musterv1.Refusal {
	hasAnyRole := r.Role != roleNone
	isNode := r.isKind(musterv1.Caller_KIND_NODE)
	isAnonymous := r.isKind(musterv1.Caller_KIND_UNSPECIFIED) // so the cluster is open
	switch q := request.(type) {
	// Reads.
	case *musterv1.FindLeaderRequest:
		return nil
	case *musterv1.StatusRequest, *musterv1.WhoAmIRequest:
		return r.permitIf(hasAnyRole || isNode, "query the cluster", roleReader)
	case *musterv1.ViewRequest, *musterv1.ViewStopRequest: // they omit what the caller may not see
		return r.permitIf(hasAnyRole, "read worlds", roleReader)
	case *musterv1.WatchRequest:
		mayWatch := hasAnyRole
		if q.GetAccess() { // the audit events concern all teams
			mayWatch = r.SeesAll()
		}
		return r.permitIf(mayWatch, "watch these events", roleReader)
	case *musterv1.HostsRequest:
		return cmp.Or(
			r.permitIf(r.hasRole(roleReader) || r.hasRole(roleHost), "list hosts", roleReader),
			s.permitRead(r, q.GetWorld()),
		)
	case *musterv1.QueueRequest, *musterv1.UsageRequest, *musterv1.TeamsRequest: // they omit other teams
		return r.permitIf(r.hasRole(roleReader) && r.World == "", "read the queue, usage or teams", roleReader)
	case *musterv1.HistoryRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.RanksRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.LogsRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.StatsRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.DumpRequest:
		return s.permitRead(r, q.GetWorld())
	case *musterv1.ExplainRequest:
		return s.permitRead(r, q.GetWorld())
	case *musterv1.WorldSupervisionRequest:
		return s.permitRead(r, q.GetWorld())

	// Changes of worlds, teams and hosts.
	case *musterv1.UpsertWorldRequest:
		return s.permitUpsert(r, q)
	case *musterv1.StopRequest:
		if q.GetEverything() {
			return r.permitIf(r.IsAdmin(), "stop everything", roleOperator)
		}
		return cmp.Or(s.permitChange(r, "stop", q.GetWorlds()...), s.permitWithdrawal(r, q.GetWorlds()))
	case *musterv1.RestartRequest:
		if asksForRequeue(q) {
			return s.permitRequeue(r, q.World)
		}
		if s.resumesOwnWorld(r, q) {
			return nil
		}
		if q.GetExec() != nil && s.follows(usersOwnWorlds) {
			return s.permitControl(r, "update", q.GetWorld())
		}
		return s.permitChange(r, "restart", q.GetWorld())
	case *musterv1.SetTimeLimitRequest:
		return s.permitSetTimeLimit(r, q)
	case *musterv1.DeferRequest:
		return s.permitDefer(r, q)
	case *musterv1.SetPriorityRequest:
		return s.permitSetPriority(r, q)
	case *musterv1.SetTeamRequest:
		return r.permitIf(r.IsAdmin(), "change the limits of a team", roleOperator)
	case *musterv1.SignalRequest:
		return s.permitChange(r, "signal", q.GetWorld())
	case *musterv1.ExecRequest:
		return s.permitExec(r, q)
	case *musterv1.ServeExecRequest:
		return r.permitIf(r.hasRole(roleHost), "serve a command", roleHost)
	case *musterv1.ExecRecord:
		return s.permitControl(r, "exec into", q.GetWorld())
	case *musterv1.DeleteWorldRequest:
		return s.permitChange(r, "delete", q.GetWorld())
	case *musterv1.ScheduleHostRequest:
		return s.permitScheduleHost(r, q)

	// Jobs.
	case *musterv1.SubmitJobRequest:
		return s.permitSubmitJob(r, q)
	case *musterv1.ForecastJobRequest: // the forecast checks the submission in it
		return r.permitIf(r.MayCreateWorlds(), "forecast a new job", roleUser)
	case *musterv1.ChangeJobRequest:
		return s.permitChangeJob(r, q)
	case *musterv1.AttendRequest: // a lease concerns only the jobs and commands of its owner
		return r.permitIf(r.MayCreateWorlds(), "hold a lease", roleUser)
	case *musterv1.JobsRequest, *musterv1.TasksRequest, *musterv1.RoleAddressRequest,
		*musterv1.ListJobsRequest, *musterv1.FindJobRequest: // they omit what the caller may not see
		return r.permitIf(hasAnyRole, "read jobs", roleReader)

	// Members.
	case *musterv1.JoinRequest:
		if q.GetRole() == musterv1.Role_ROLE_HOST {
			return s.permitHost(r, q)
		}
		manages := q.GetMode() == musterv1.Mode_MODE_MANAGING_SYSTEM
		return cmp.Or(
			s.permitUserJoin(r, q.GetWorld()),
			s.permitRank(r, id.Worker(q.GetWorld(), q.GetRank())),
			r.permitIf(!manages || r.IsAdmin(), "manage the system", roleOperator),
		)
	case *musterv1.LeaveRequest:
		return s.permitMember(r, q.GetProc())
	case *musterv1.Hello:
		return s.permitHello(r, q)
	case *musterv1.SessionRequest, *musterv1.Answers: // they concern only the members of the session's hello
		return r.permitIf(r.mayBeRank() || r.hasRole(roleHost), "have a session", roleProc)
	case *musterv1.Endpoint: // of a post, or of a query for an address
		m := id.SeatOf(q.GetProc())
		if !r.mayBeRank() || !s.coversSeat(r, m) || s.isClosedTo(r, m) {
			return noWorld(q.GetProc().GetWorld())
		}
		return nil

	// The cluster, uploads, and the calls between nodes.
	case *musterv1.StartRequest, *musterv1.SetRequest, *musterv1.ReleaseAlarmRequest,
		*musterv1.TransferLeaderRequest, *musterv1.RejoinNodeRequest, *musterv1.RemoveNodeRequest:
		return r.permitIf(r.IsAdmin(), "change the cluster", roleOperator)
	case *musterv1.RaftLogRequest: // the log names the jobs and callers of all teams
		return r.permitIf(r.IsAdmin(), "read the Raft log", roleOperator)
	case *musterv1.SaveStateRequest, *musterv1.RestoreStateRequest,
		*musterv1.RestoreBegin, *musterv1.RestoreChunk, *musterv1.RestoreCommit:
		return r.permitIf(r.IsAdmin(), "save or restore the state", roleOperator)
	case *musterv1.FindArchiveRequest, *musterv1.UploadArchiveRequest, *musterv1.KeepArchive:
		return r.permitIf(r.MayCreateWorlds(), "upload a directory", roleUser)
	case *musterv1.DownloadArchiveRequest:
		return s.permitDownload(r, q)
	case *musterv1.HeldArchivesRequest, *musterv1.CopyArchiveRequest,
		*musterv1.ReadArchiveRequest, *musterv1.CommitArchiveRequest:
		if isAnonymous || isNode {
			return nil
		}
		return notAllowed("cannot reach the archives of a server: only nodes may")
	case *musterv1.TailsRequest:
		if isAnonymous || isNode {
			return nil
		}
		return notAllowed("cannot copy the output that servers keep: only nodes may")
	case *musterv1.RegisterNodeRequest:
		isThatNode := isNode && r.caller.Name == q.GetNode().GetName()
		if isAnonymous || isThatNode {
			return nil
		}
		return notAllowed("cannot register node %s: only that node may", q.GetNode().GetName())

	// Access. These rows need a credential, although every caller of an open cluster is an operator.
	// Such a caller must not leave an identity for the time after the cluster is secured.
	case *musterv1.InviteRequest:
		return cmp.Or(
			r.permitIf(!isAnonymous && r.hasRole(roleOperator), "invite "+q.GetName(), roleOperator),
			s.permitInvite(r, q),
		)
	case *musterv1.TakeRequest:
		return s.permitTake(r, q)
	case *musterv1.SetGroupRuleRequest:
		return r.permitIf(!isAnonymous && r.IsAdmin(), "change a group rule", roleOperator)
	case *musterv1.VouchRequest:
		return r.permitVouch()
	case *musterv1.OpenBrowserRequest:
		return s.permitOpenBrowser(r, q)
	case *musterv1.CloseBrowserRequest:
		if len(r.caller.GetBrowser()) == 0 {
			return notAllowed("cannot log out: the call shows no session of a browser")
		}
		return nil
	case *musterv1.ListRequest:
		return r.permitIf(!isAnonymous && r.hasRole(roleOperator), "list identities", roleOperator)
	case *musterv1.RevokeRequest:
		rec := s.access.get(q.GetName())
		if rec != nil && r.hasRole(roleOperator) && !r.covers(rec.Grant.Team) {
			return refuseNoIdentity(q.GetName()).GetRefusal()
		}
		return r.permitIf(!isAnonymous && r.hasRole(roleOperator), "revoke "+q.GetName(), roleOperator)
	case *musterv1.SecureRequest:
		isRootWithoutBrowser := r.isKind(musterv1.Caller_KIND_ROOT) && len(r.caller.Browser) == 0
		if q.GetOff() && !isRootWithoutBrowser {
			return notAllowed("cannot open the cluster: only root may; run this where you can read the cluster's secret")
		}
		return r.permitIf(!isAnonymous && r.IsAdmin(), "secure the cluster", roleOperator)
	case *musterv1.RotateRequest, *musterv1.RetireRequest:
		return r.permitIf(!isAnonymous && r.IsAdmin(), "change the secret", roleOperator)
	}
	return notAllowed("no caller may send %T", request)
}

// permitIf returns nil if ok. Otherwise it refuses an action, as refuseAction does.
func (r Rights) permitIf(ok bool, action string, role musterv1.Grant_Role) *musterv1.Refusal {
	if ok {
		return nil
	}
	return r.refuseAction(action, role)
}

// refuseAction refuses an action, with a remedy that suits the caller. role decides nothing: it is
// the role that the remedy may suggest.
func (r Rights) refuseAction(action string, role musterv1.Grant_Role) *musterv1.Refusal {
	name := CallerName(r.caller)
	isOfGroup := strings.Contains(name, "/") // no invitation can name a member of a group
	switch {
	case r.isKind(musterv1.Caller_KIND_UNSPECIFIED):
		return notAllowed("cannot %s without a credential; give all nodes a secret, and run this without --insecure", action)
	case r.isKind(musterv1.Caller_KIND_INVITATION):
		return notAllowed("cannot %s with an invitation; run 'muster login' with it first", action)
	case r.isKind(musterv1.Caller_KIND_NODE):
		return notAllowed("cannot %s as %s: a node has no rights of its own", action, name)
	case r.isKind(musterv1.Caller_KIND_PASS):
		refusal := notAllowed("cannot %s with the pass of %s; give the program a token in MUSTER_TOKEN_FILE", action, name)
		return withDetail(refusal, musterv1.Detail_CODE_NEEDS_TOKEN)
	case r.Role == roleUser: // with another role, the caller would cease to be a user
		return notAllowed("cannot %s: %s is only %s; ask an operator", action, name, GrantText(r.Grant()))
	case r.hasRole(role) || isOfGroup:
		return notAllowed("cannot %s: %s is only %s; ask an operator without a team", action, name, GrantText(r.Grant()))
	}
	return notAllowed("cannot %s: %s is %s; ask an operator to run: muster access add %s --role %s",
		action, name, GrantText(r.Grant()), name, RoleName(role))
}

func notAllowed(format string, args ...any) *musterv1.Refusal {
	return refuse(musterv1.Reason_REASON_NOT_ALLOWED, format, args...).GetRefusal()
}

func noWorld(name string) *musterv1.Refusal {
	refusal := refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name).GetRefusal()
	return withDetail(refusal, musterv1.Detail_CODE_NO_SUCH_JOB, name)
}

func nameTaken(action, name string) *musterv1.Refusal {
	refusal := notAllowed("cannot %s %s: the name belongs to another team; choose another name", action, name)
	return withDetail(refusal, musterv1.Detail_CODE_NAME_OF_OTHER_TEAM, name)
}

// Reads and changes.

// permitRead refuses a caller that does not see the latest generation of a world, or has no role.
func (s *State) permitRead(r Rights, name string) *musterv1.Refusal {
	rec := s.latestRecord(name)
	if rec != nil && !s.sees(r, rec) {
		return noWorld(name)
	}
	return r.permitIf(r.Role != roleNone, "read worlds", roleReader)
}

// permitGeneration is permitRead for a request that may name a generation. A team still reads its
// ended generation after another team has taken the name.
func (s *State) permitGeneration(r Rights, name string, generation uint64) *musterv1.Refusal {
	isRequestedAndSeen := func(rec *musterv1.WorldRecord) bool {
		return rec.Generation == generation && rec.World == name && s.sees(r, rec)
	}
	refusal := s.permitRead(r, name)
	if refusal != nil && slices.ContainsFunc(s.ended, isRequestedAndSeen) {
		return nil
	}
	return refusal
}

// permitUpsert lets users and operators create a world under a name that their team may use. Only
// an administrator may give it a priority above 0, also when the world runs again.
func (s *State) permitUpsert(r Rights, q *musterv1.UpsertWorldRequest) *musterv1.Refusal {
	if s.mayGetShortName(q) {
		q = s.nameWorld(r, q).applyTo(q)
	}
	name := s.requestedName(q)
	if r.hasRole(roleUser) && !s.coversName(r, name) {
		return nameTaken("create world", name)
	}
	spec := q.GetSpec()
	if q.GetAgain() {
		spec = s.specToRepeat(s.latestEnded(name))
	}
	return cmp.Or(
		r.permitIf(r.hasRole(roleUser), "create world "+name, s.leastRoleToCreate()),
		s.permitName(r, q),
		s.permitPriority(r, r.Team, r.owner(), spec.GetPriority()),
	)
}

// leastRoleToCreate returns the role that a refusal suggests for the creation of worlds.
func (s *State) leastRoleToCreate() musterv1.Grant_Role {
	if s.follows(usersOwnWorlds) {
		return roleUser
	}
	return roleOperator
}

// permitName refuses an upsert that would change or replace the world of another owner. A world
// that has no spec yet has no owner either, so the last ended world of the name decides.
func (s *State) permitName(r Rights, q *musterv1.UpsertWorldRequest) *musterv1.Refusal {
	name := q.GetSpec().GetWorld()
	if s.requestedName(q) != name { // the world gets a new, numbered name
		return nil
	}
	rec := s.latestRecord(name)
	if rec.GetSpec() == nil || q.GetAgain() {
		rec = s.latestEnded(name)
	}
	if rec.GetSpec() == nil || !r.covers(rec.Team) { // the rules between teams decide
		return nil
	}
	isLiving := rec.Ended == 0
	comparesSpecs := isLiving && !q.GetLabelsOnly()
	addsLabels := isLiving && len(q.GetLabels()) > 0
	switch {
	case q.GetAgain():
		return cmp.Or(r.permitOwn("rerun", rec), r.permitActAs("rerun", rec))
	case comparesSpecs && r.PermitPrivate("create", rec) != nil: // the answer would confirm a guess of the spec
		return privateNameTaken("create world", rec)
	case addsLabels && hasPrivateLabel(q.Labels) && s.follows(privateLabelsNeedOwner):
		return cmp.Or(r.permitOwn("change", rec), r.PermitPrivate("label", rec))
	case q.GetLabelsOnly() || addsLabels:
		return r.permitOwn("change", rec)
	case r.Role == roleUser && !r.ownsWorld(rec), comparesSpecs && s.mayNotGuess(r, rec):
		refusal := notAllowed("cannot create world %s: the name belongs to %s; choose another name",
			rec.World, cmp.Or(rec.Owner, "an operator"))
		return withDetail(refusal, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, rec.World)
	}
	return nil
}

// permitChange lets operators change the worlds that they see, and users their own.
func (s *State) permitChange(r Rights, verb string, names ...string) *musterv1.Refusal {
	if r.IsAdmin() {
		return nil
	}
	refusal := r.permitIf(r.hasRole(roleUser), verb+" world "+strings.Join(names, ", "), roleOperator)
	for _, name := range names {
		refusal = cmp.Or(refusal, s.permitRead(r, name), r.permitOwn(verb, s.latestRecord(name)))
	}
	return refusal
}

// permitControl refuses a caller that may not act as the program of a world: run a command beside
// the program, or replace it.
func (s *State) permitControl(r Rights, verb, world string) *musterv1.Refusal {
	rec := s.latestRecord(world)
	if refusal := cmp.Or(s.permitChange(r, verb, world), r.permitActAs(verb, rec)); refusal != nil {
		return refusal
	}
	mayRunAsRoot := rec.GetSpec().GetExec() != nil && rec.UnixUser == "" && !rec.Unprivileged
	if r.Role == roleUser && mayRunAsRoot {
		return notAllowed("cannot %s world %s: you created it as an operator, so it may run as root; create it again",
			verb, world)
	}
	return nil
}

// permitScheduleHost lets an operator open or close the hosts that it covers, and a host drain
// itself. The operator of a team sees shared hosts, but does not cover them.
func (s *State) permitScheduleHost(r Rights, q *musterv1.ScheduleHostRequest) *musterv1.Refusal {
	for _, name := range s.scheduledNames(q) {
		if refusal := s.permitScheduleOneHost(r, name, q); refusal != nil {
			return refusal
		}
	}
	return nil
}

func (s *State) permitScheduleOneHost(r Rights, name string, q *musterv1.ScheduleHostRequest) *musterv1.Refusal {
	h := s.pool.byName[name]
	if s.drainsItself(r, h, q) {
		return nil
	}
	isOperator := r.hasRole(roleOperator)
	if h != nil && isOperator && !r.seesHost(h) {
		return refuseNoHost(name).GetRefusal()
	}
	isUnknownOrCovered := h == nil || r.covers(h.rec.Team)
	return r.permitIf(isOperator && isUnknownOrCovered, "open or close host "+name, roleOperator)
}

// Members.

// permitHost checks the name, the key and the reserved worlds of a host that joins.
func (s *State) permitHost(r Rights, j *musterv1.JoinRequest) *musterv1.Refusal {
	if !r.hasRole(roleHost) {
		return r.refuseAction("be a host", roleHost)
	}
	// The identity of a single host and the name of that host are bound to each other: see bindHost.
	if boundName := r.record.GetHost(); boundName != "" && boundName != j.Machine {
		return notAllowed("cannot join as host %s: %s is host %s; give --machine %[3]s, or log in with a new invitation",
			j.Machine, r.owner(), boundName)
	}
	if bound := s.access.byHost[j.Machine]; bound != nil && bound != r.record && s.isValidIdentity(bound) {
		return hostTaken(j.Machine)
	}
	present := s.pool.byName[j.Machine]
	for _, h := range []*host{present, s.pool.byKey[j.Key]} {
		if h == nil || r.ownsHost(h) || s.yieldsItsName(h, r) || s.mayInheritHost(r, h, j) {
			continue
		}
		refusal := hostTaken(j.Machine)
		if s.follows(hostsMayBeRemoved) {
			refusal.Message += "; if it has left already, an operator can run 'muster remove-host'"
		}
		return refusal
	}
	for _, w := range j.Host.GetWorlds() {
		// A host that joins again is not refused if another team has taken the name of a world since.
		// The host gets no place in that world.
		isNew := present == nil || s.yieldsItsName(present, r)
		if isNew && !s.coversName(r, w.GetWorld()) {
			return nameTaken("reserve world", w.GetWorld())
		}
	}
	return nil
}

// mayInheritHost reports whether the caller may become the owner of a host that has no owner, or
// whose owner is no longer valid.
func (s *State) mayInheritHost(r Rights, h *host, j *musterv1.JoinRequest) bool {
	if h.rec.Owner == rootOwner || s.isValidIdentity(s.access.get(h.rec.Owner)) {
		return false
	}
	if rec := s.hostRecord(h); rec.key() != j.Key && rec.isAlive() { // another agent is still at work
		return false
	}
	isSharedAndEmpty := h.rec.Team == "" && len(h.places) == 0
	return isSharedAndEmpty || r.covers(h.rec.Team)
}

func hostTaken(name string) *musterv1.Refusal {
	r := notAllowed("cannot be host %s: the name belongs to another identity; choose another name (--machine), or let that agent leave, and revoke it if it has a token", name)
	r.Field = "machine"
	return r
}

// permitUserJoin lets a user join only its own living worlds. A join under a free name would create
// a world without an owner.
func (s *State) permitUserJoin(r Rights, name string) *musterv1.Refusal {
	if r.Role != roleUser {
		return nil
	}
	if w := s.worlds[name]; w != nil && r.ownsWorld(w.rec) {
		return nil
	}
	return notAllowed("cannot join world %s: a user joins only its own worlds; create the world first, or ask for a token with the role proc", name)
}

// permitRank refuses a caller that may not be the member in a seat of a world.
func (s *State) permitRank(r Rights, m id.Seat) *musterv1.Refusal {
	isPassOfOtherRank := r.isKind(musterv1.Caller_KIND_PASS) && r.caller.Rank != m.Rank
	isBoundElsewhere := r.isBoundToOtherWorld(m.World) || isPassOfOtherRank
	if !r.mayBeRank() || isBoundElsewhere || s.isClosedTo(r, m) {
		return r.refuseAction("join as "+m.String(), roleProc)
	}
	if !s.coversSeat(r, m) {
		return nameTaken("join world", m.World)
	}
	return nil
}

// isClosedTo reports whether the caller is a user, and the seat is outside its own worlds. The
// members of a user may still ask about a world that is forgotten, unless a Detached member has the
// seat.
func (s *State) isClosedTo(r Rights, m id.Seat) bool {
	if r.Role != roleUser {
		return false
	}
	if rec := s.latestRecord(m.World); rec != nil {
		return !r.ownsWorld(rec)
	}
	return s.detached[m] != nil
}

// permitMember refuses a caller that may not speak for a member. The rule of the request then
// checks the nonce.
func (s *State) permitMember(r Rights, p *musterv1.ProcRef) *musterv1.Refusal {
	rec := s.joinedAs(p)
	if p.GetRole() != musterv1.Role_ROLE_HOST {
		manages := rec != nil && rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM
		return cmp.Or(
			s.permitRank(r, id.SeatOf(p)),
			r.permitIf(!manages || r.IsAdmin(), "manage the system", roleOperator),
		)
	}
	if !r.hasRole(roleHost) {
		return r.refuseAction("be a host", roleHost)
	}
	if rec != nil && !r.ownsHost(s.hostAt(rec.rank)) {
		return hostTaken(rec.machine())
	}
	return nil
}

// permitHello refuses a caller that may not speak for all members of a hello. Only a host may
// report the runs of ranks in it.
func (s *State) permitHello(r Rights, h *musterv1.Hello) *musterv1.Refusal {
	for _, m := range h.GetMembers() {
		if refusal := s.permitMember(r, m.GetProc()); refusal != nil {
			return refusal
		}
	}
	isOfRanks := r.mayBeRank() && len(h.GetRanks()) == 0
	return r.permitIf(r.hasRole(roleHost) || isOfRanks, "be a host", roleHost)
}

// The proofs of members.

// joinedAs returns the record of an incarnation, Detached or not; nil unless it still has its seat.
func (s *State) joinedAs(p *musterv1.ProcRef) *record {
	if rec := s.holder(id.SeatOf(p)); rec != nil && rec.incarnation == p.GetIncarnation() {
		return rec
	}
	return nil
}

// isHostOfRun reports whether an incarnation of a host may report about a run of a rank.
func (s *State) isHostOfRun(host, rank *musterv1.ProcRef, order uint64) bool {
	present := s.HostOfRun(rank, order)
	return present != nil && id.SeatOf(present) == id.SeatOf(host) && present.Incarnation == host.GetIncarnation()
}

// HostOfRun returns the host that may report about a run of a rank; nil if there is none. That is
// the present host of the rank. For a run that has outlived its world, it is the host that had the
// rank.
func (s *State) HostOfRun(rank *musterv1.ProcRef, order uint64) *musterv1.ProcRef {
	m := id.SeatOf(rank)
	if _, rec := s.lookup(m); rec.spawnedBy() != order {
		if op, i := s.unreportedTarget(s.endedAt(m.World, order), m, order); op != nil {
			return s.hostRecord(s.hostAt(op.targets[i].Via.GetRank())).ref()
		}
	}
	return s.HostOf(rank)
}

// HostOf returns the present host of a rank, whether or not the rank runs; nil if there is none.
func (s *State) HostOf(rank *musterv1.ProcRef) *musterv1.ProcRef {
	w := s.worlds[rank.GetWorld()]
	if w == nil {
		return nil
	}
	return s.hostRecord(s.hostOf(w, rank.GetRank())).ref()
}

// hasPass reports whether a caller may join as a rank that a host runs.
func (s *State) hasPass(w *world, rank *record, pass string) bool {
	return pass != "" && rank.order != 0 && pass == s.passOf(w, rank)
}

// passOf returns the secret of a run of a rank; empty if the rank has no host. The pass derives
// from the host's key and the spawn order. So it stays the same when the host or the rank takes a
// new incarnation.
func (s *State) passOf(w *world, rank *record) string {
	host := s.hostRecord(s.hostOf(w, rank.rank))
	if host == nil {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(host.key()))
	fmt.Fprintf(mac, "%s/%d/%d", rank.world(), rank.rank, rank.order)
	return hex.EncodeToString(mac.Sum(nil)[:16])
}
