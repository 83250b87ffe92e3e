package fsm

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Authorize returns the rights of a caller, and a refusal unless it may make a request. A request
// is that of a call, or a message of a session. Apply calls it before each command, and servers
// before each read.
func (s *State) Authorize(c *musterv1.Caller, request proto.Message) (Rights, *musterv1.Refusal) {
	rightsOf := s.RightsOf
	if keepsMembership(request) {
		rightsOf = s.SessionRightsOf
	}
	r, refusal := rightsOf(c)
	if refusal != nil {
		return r, refusal
	}
	if refusal = s.permit(r, request); refusal != nil && s.follows(retriesOutlastRights) && s.isRetry(r, request) {
		return r, nil // it only gets its answer again
	}
	return r, refusal
}

// keepsMembership reports whether a request is one by which a member finds the leader, has a
// session with it, or leaves. They are of no use to a caller that has not joined.
func keepsMembership(request proto.Message) bool {
	switch request.(type) {
	case *musterv1.FindLeaderRequest, *musterv1.SessionRequest, *musterv1.Hello, *musterv1.Answers, *musterv1.Endpoint, *musterv1.LeaveRequest:
		return true
	}
	return false
}

// permit has one row for each request. A row finds the owners of what the request affects in the
// state.
func (s *State) permit(r Rights, request proto.Message) *musterv1.Refusal {
	isNode, isOpen := r.is(musterv1.Caller_KIND_NODE), r.is(musterv1.Caller_KIND_UNSPECIFIED)
	switch q := request.(type) {
	case *musterv1.FindLeaderRequest:
		return nil
	case *musterv1.StatusRequest, *musterv1.WhoAmIRequest:
		return r.need(r.Role != 0 || isNode, "query the cluster", roleReader)

	case *musterv1.ViewRequest, *musterv1.ViewStopRequest: // these reads omit what the caller may not see
		return r.need(r.Role != 0, "read worlds", roleReader)
	case *musterv1.WatchRequest:
		return r.need(r.SeesAll() || r.Role != 0 && !q.GetAccess(), "watch these events", roleReader)
	case *musterv1.HostsRequest:
		return cmp.Or(r.need(r.has(roleReader) || r.has(roleHost), "list hosts", roleReader), s.permitRead(r, q.GetWorld()))
	case *musterv1.QueueRequest, *musterv1.UsageRequest, *musterv1.TeamsRequest: // they omit other teams
		return r.need(r.has(roleReader) && r.World == "", "read the queue, usage or teams", roleReader)
	case *musterv1.HistoryRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.RanksRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.LogsRequest:
		return s.permitGeneration(r, q.GetWorld(), q.GetGeneration())
	case *musterv1.DumpRequest:
		return s.permitRead(r, q.GetWorld())
	case *musterv1.ExplainRequest:
		return s.permitRead(r, q.GetWorld())
	case *musterv1.WorldSupervisionRequest:
		return s.permitRead(r, q.GetWorld())

	case *musterv1.UpsertWorldRequest:
		return s.permitUpsert(r, q)
	case *musterv1.StopRequest:
		if q.GetEverything() {
			return r.need(r.IsAdmin(), "stop everything", roleOperator)
		}
		return cmp.Or(s.permitChange(r, "stop", q.GetWorlds()...), s.permitWithdrawal(r, q.GetWorlds()))
	case *musterv1.RestartRequest:
		if q.GetExec() != nil && s.follows(usersOwnWorlds) {
			return s.permitControl(r, "update", q.GetWorld())
		}
		return s.permitChange(r, "restart", q.GetWorld())
	case *musterv1.SetTimeLimitRequest:
		return s.permitChange(r, "update", q.GetWorld())
	case *musterv1.SetPriorityRequest:
		return s.permitSetPriority(r, q)
	case *musterv1.SetTeamRequest:
		return r.need(r.IsAdmin(), "change the limits of a team", roleOperator)
	case *musterv1.SignalRequest:
		return s.permitChange(r, "signal", q.GetWorld())
	case *musterv1.ExecRequest:
		return s.permitExec(r, q)
	case *musterv1.ServeExecRequest:
		return r.need(r.has(roleHost), "serve a command", roleHost)
	case *musterv1.ExecRecord:
		return s.permitControl(r, "exec into", q.GetWorld())
	case *musterv1.DeleteWorldRequest:
		return s.permitChange(r, "delete", q.GetWorld())
	case *musterv1.ScheduleHostRequest:
		h := s.pool.byName[q.GetHost()]
		if s.drainsItself(r, h, q) {
			return nil
		}
		if h != nil && r.has(roleOperator) && !r.seesHost(h) {
			return refuseNoHost(q.GetHost()).GetRefusal()
		}
		return r.need(r.has(roleOperator) && (h == nil || r.covers(h.rec.Team)), "open or close host "+q.GetHost(), roleOperator)

	case *musterv1.SubmitJobRequest:
		return s.permitSubmitJob(r, q)
	case *musterv1.ChangeJobRequest:
		return s.permitChangeJob(r, q)
	case *musterv1.JobsRequest, *musterv1.TasksRequest, *musterv1.RoleAddressRequest,
		*musterv1.ListJobsRequest, *musterv1.FindJobRequest: // they omit what the caller may not see
		return r.need(r.Role != 0, "read jobs", roleReader)

	case *musterv1.JoinRequest:
		if q.GetRole() == musterv1.Role_ROLE_HOST {
			return s.permitHost(r, q)
		}
		return cmp.Or(s.permitUserJoin(r, q.GetWorld()), s.permitRank(r, id.Worker(q.GetWorld(), q.GetRank())),
			r.need(q.GetMode() != musterv1.Mode_MODE_MANAGING_SYSTEM || r.IsAdmin(), "manage the system", roleOperator))
	case *musterv1.LeaveRequest:
		return s.permitMember(r, q.GetProc())
	case *musterv1.Hello:
		return s.permitHello(r, q)
	case *musterv1.SessionRequest, *musterv1.Answers: // they concern only the members of the session's hello
		return r.need(r.mayBeRank() || r.has(roleHost), "have a session", roleProc)
	case *musterv1.Endpoint: // of a post, or of a query for an address
		if !r.mayBeRank() || !s.coversSeat(r, id.SeatOf(q.GetProc())) || s.isClosedTo(r, id.SeatOf(q.GetProc())) {
			return noWorld(q.GetProc().GetWorld())
		}
		return nil

	case *musterv1.StartRequest, *musterv1.SetRequest, *musterv1.ReleaseAlarmRequest, *musterv1.TransferLeaderRequest, *musterv1.RejoinNodeRequest,
		*musterv1.RemoveNodeRequest:
		return r.need(r.IsAdmin(), "change the cluster", roleOperator)
	case *musterv1.SaveStateRequest, *musterv1.RestoreStateRequest, *musterv1.RestoreBegin, *musterv1.RestoreChunk, *musterv1.RestoreCommit:
		return r.need(r.IsAdmin(), "save or restore the state", roleOperator)
	case *musterv1.FindArchiveRequest, *musterv1.UploadArchiveRequest, *musterv1.KeepArchive:
		return r.need(r.MayCreateWorlds(), "upload a directory", roleUser)
	case *musterv1.DownloadArchiveRequest:
		return s.permitDownload(r, q)
	case *musterv1.HeldArchivesRequest, *musterv1.CopyArchiveRequest, *musterv1.ReadArchiveRequest, *musterv1.CommitArchiveRequest:
		if isOpen || isNode {
			return nil
		}
		return notAllowed("cannot reach the archives of a server: only nodes may")
	case *musterv1.TailsRequest:
		if isOpen || isNode {
			return nil
		}
		return notAllowed("cannot copy the output that servers keep: only nodes may")
	case *musterv1.RegisterNodeRequest:
		if isOpen || isNode && r.caller.Name == q.GetNode().GetName() {
			return nil
		}
		return notAllowed("cannot register node %s: only that node may", q.GetNode().GetName())

	// A caller of an open cluster must not leave an identity for the time after it is secured.
	case *musterv1.InviteRequest:
		return cmp.Or(r.need(!isOpen && r.has(roleOperator), "invite "+q.GetName(), roleOperator), s.permitInvite(r, q))
	case *musterv1.TakeRequest:
		return s.permitTake(r, q)
	case *musterv1.OpenBrowserRequest:
		return s.permitOpenBrowser(r, q)
	case *musterv1.CloseBrowserRequest:
		if len(r.caller.GetBrowser()) == 0 {
			return notAllowed("cannot log out: the call shows no session of a browser")
		}
		return nil
	case *musterv1.ListRequest:
		return r.need(!isOpen && r.has(roleOperator), "list identities", roleOperator)
	case *musterv1.RevokeRequest:
		if rec := s.access.get(q.GetName()); rec != nil && r.has(roleOperator) && !r.covers(rec.Grant.Team) {
			return refuseNoIdentity(q.GetName()).GetRefusal()
		}
		return r.need(!isOpen && r.has(roleOperator), "revoke "+q.GetName(), roleOperator)
	case *musterv1.SecureRequest:
		if q.GetOff() && (!r.is(musterv1.Caller_KIND_ROOT) || len(r.caller.Browser) > 0) {
			return notAllowed("cannot open the cluster: only root may; run this where you can read the cluster's secret")
		}
		return r.need(!isOpen && r.IsAdmin(), "secure the cluster", roleOperator)
	case *musterv1.RotateRequest, *musterv1.RetireRequest:
		return r.need(!isOpen && r.IsAdmin(), "change the secret", roleOperator)
	}
	return notAllowed("no caller may send %T", request)
}

// authorizeCommand is Authorize for a command of the log. The leader's own commands have no caller,
// and no caller may send them.
func (s *State) authorizeCommand(c *musterv1.Command) (Rights, *musterv1.Refusal) {
	switch body := c.Body.(type) {
	case *musterv1.Command_Join: // most commands, so without reflection
		return s.Authorize(c.Caller, body.Join)
	case *musterv1.Command_TermStart, *musterv1.Command_Tick, *musterv1.Command_Report, *musterv1.Command_Expire, *musterv1.Command_Due,
		*musterv1.Command_Undeliverable, *musterv1.Command_Brake, *musterv1.Command_NodeStart, *musterv1.Command_Notified,
		*musterv1.Command_RestoreAbort, *musterv1.Command_Reseal, *musterv1.Command_Place, *musterv1.Command_Preempt, *musterv1.Command_Postpone,
		*musterv1.Command_PlaceGang, *musterv1.Command_Grow, *musterv1.Command_GpuFindings:
		if c.Caller == nil {
			return Rights{}, nil
		}
	}
	m := c.ProtoReflect()
	return s.Authorize(c.Caller, m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message().Interface())
}

// need returns nil if ok. Otherwise it refuses an action, and names the role that would allow it.
func (r Rights) need(ok bool, action string, role musterv1.Grant_Role) *musterv1.Refusal {
	if ok {
		return nil
	}
	name := CallerName(r.caller)
	switch {
	case r.is(musterv1.Caller_KIND_UNSPECIFIED):
		return notAllowed("cannot %s without a credential; give all nodes a secret, and run this without --insecure", action)
	case r.is(musterv1.Caller_KIND_INVITATION):
		return notAllowed("cannot %s with an invitation; run 'muster login' with it first", action)
	case r.is(musterv1.Caller_KIND_NODE):
		return notAllowed("cannot %s as %s: a node has no rights of its own", action, name)
	case r.is(musterv1.Caller_KIND_PASS):
		return notAllowed("cannot %s with the pass of %s; give the program a token in MUSTER_TOKEN_FILE", action, name)
	case r.Role == roleUser: // another role would cost it this one
		return notAllowed("cannot %s: %s is only %s; ask an operator", action, name, GrantText(r.Grant()))
	case r.has(role) || strings.Contains(name, "/"):
		return notAllowed("cannot %s: %s is only %s; ask an operator without a team", action, name, GrantText(r.Grant()))
	}
	return notAllowed("cannot %s: %s is %s; ask an operator to run: muster access add %s --role %s", action, name, GrantText(r.Grant()), name, RoleName(role))
}

func notAllowed(format string, args ...any) *musterv1.Refusal {
	return refuse(musterv1.Reason_REASON_NOT_ALLOWED, format, args...).GetRefusal()
}

func noWorld(name string) *musterv1.Refusal {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name).GetRefusal()
}

func nameTaken(action, name string) *musterv1.Refusal {
	return notAllowed("cannot %s %s: the name belongs to another team; choose another name", action, name)
}

// permitGeneration is permitRead, but a team keeps its ended generation when another has the name.
func (s *State) permitGeneration(r Rights, name string, generation uint64) *musterv1.Refusal {
	refusal := s.permitRead(r, name)
	if refusal != nil && slices.ContainsFunc(s.ended, func(rec *musterv1.WorldRecord) bool {
		return rec.Generation == generation && rec.World == name && s.sees(r, rec)
	}) {
		return nil
	}
	return refusal
}

// permitRead refuses to read the latest generation of a world that the caller may not see.
func (s *State) permitRead(r Rights, name string) *musterv1.Refusal {
	rec := s.latestRecord(name)
	if rec != nil && !s.sees(r, rec) {
		return noWorld(name)
	}
	return r.need(r.Role != 0, "read worlds", roleReader)
}

// permitChange allows operators to change the worlds that they see, and users their own.
func (s *State) permitChange(r Rights, verb string, names ...string) *musterv1.Refusal {
	if r.IsAdmin() {
		return nil
	}
	refusal := r.need(r.has(roleUser), verb+" world "+strings.Join(names, ", "), roleOperator)
	for _, name := range names {
		refusal = cmp.Or(refusal, s.permitRead(r, name), r.permitOwn(verb, s.latestRecord(name)))
	}
	return refusal
}

func (s *State) permitUpsert(r Rights, q *musterv1.UpsertWorldRequest) *musterv1.Refusal {
	name := s.requestedName(q)
	if r.has(roleUser) && !s.coversName(r, name) {
		return nameTaken("create world", name)
	}
	spec := q.GetSpec()
	if q.GetAgain() {
		spec = s.latestEnded(name).GetSpec()
	}
	return cmp.Or(r.need(r.has(roleUser), "create world "+name, s.leastCreator()), s.permitName(r, q),
		r.need(spec.GetPriority() <= 0 || r.IsAdmin(), "set a priority above 0", roleOperator))
}

// permitRank refuses a caller that may not be the member in a seat of a world.
func (s *State) permitRank(r Rights, m id.Seat) *musterv1.Refusal {
	isOtherRank := r.World != "" && r.World != m.World || r.is(musterv1.Caller_KIND_PASS) && r.caller.Rank != m.Rank
	if !r.mayBeRank() || isOtherRank || s.isClosedTo(r, m) {
		return r.need(false, "join as "+m.String(), roleProc)
	}
	if !s.coversSeat(r, m) {
		return nameTaken("join world", m.World)
	}
	return nil
}

// permitMember refuses a caller that may not speak for a member. The rule of the request then
// checks the nonce.
func (s *State) permitMember(r Rights, p *musterv1.ProcRef) *musterv1.Refusal {
	rec := s.joinedAs(p)
	if p.GetRole() != musterv1.Role_ROLE_HOST {
		manages := rec != nil && rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM
		return cmp.Or(s.permitRank(r, id.SeatOf(p)), r.need(!manages || r.IsAdmin(), "manage the system", roleOperator))
	}
	if rec != nil && r.has(roleHost) && !r.owns(s.hostAt(rec.rank)) {
		return hostTaken(rec.machine())
	}
	return r.need(r.has(roleHost), "be a host", roleHost)
}

func (s *State) permitHello(r Rights, h *musterv1.Hello) *musterv1.Refusal {
	for _, m := range h.GetMembers() {
		if refusal := s.permitMember(r, m.GetProc()); refusal != nil {
			return refusal
		}
	}
	return r.need(r.has(roleHost) || r.mayBeRank() && len(h.GetRanks()) == 0, "be a host", roleHost)
}

// owns reports whether the caller is the agent of a host.
func (r Rights) owns(h *host) bool { return h.rec.Owner == r.owner() && h.rec.Team == r.Team }

// permitHost checks the name, the key and the reserved worlds of a host that joins.
func (s *State) permitHost(r Rights, j *musterv1.JoinRequest) *musterv1.Refusal {
	if !r.has(roleHost) {
		return r.need(false, "be a host", roleHost)
	}
	if own := r.record.GetHost(); own != "" && own != j.Machine {
		return notAllowed("cannot join as host %s: %s is host %s; give --machine %[3]s, or log in with a new invitation", j.Machine, r.owner(), own)
	}
	if first := s.access.byHost[j.Machine]; first != nil && first != r.record && s.isValid(first) {
		return hostTaken(j.Machine)
	}
	present := s.pool.byName[j.Machine]
	for _, h := range []*host{present, s.pool.byKey[j.Key]} {
		if h != nil && !r.owns(h) && !s.inherits(r, h, j) {
			return hostTaken(j.Machine)
		}
	}
	for _, w := range j.Host.GetWorlds() {
		// A host that joins again is not refused for a name that it has lost since. It gets no place
		// there.
		if present == nil && !s.coversName(r, w.GetWorld()) {
			return nameTaken("reserve world", w.GetWorld())
		}
	}
	return nil
}

// inherits reports whether the caller may become the owner of a host that has none, or whose owner
// has expired.
func (s *State) inherits(r Rights, h *host, j *musterv1.JoinRequest) bool {
	if h.rec.Owner == rootOwner || s.isValid(s.access.get(h.rec.Owner)) {
		return false
	}
	rec := s.hostRecord(h)
	return (rec.key() == j.Key || !rec.isAlive()) && (len(h.places) == 0 && h.rec.Team == "" || r.covers(h.rec.Team))
}

func hostTaken(name string) *musterv1.Refusal {
	r := notAllowed("cannot be host %s: the name belongs to another identity; choose another name (--machine), or let that agent leave, and revoke it if it has a token", name)
	r.Field = "machine"
	return r
}

// permitInvite refuses to grant a right that the caller lacks.
func (s *State) permitInvite(r Rights, q *musterv1.InviteRequest) *musterv1.Refusal {
	if q.GetCertificate() != "" && !r.IsAdmin() { // the name could be that of another team's program
		return r.need(false, "map a certificate", roleOperator)
	}
	if team := q.GetGrant().GetTeam(); team != "" && !r.covers(team) {
		return r.need(false, "invite for team "+team, roleOperator)
	}
	if rec := s.access.get(q.GetName()); rec != nil && !r.covers(rec.Grant.Team) {
		return nameTaken("invite", q.GetName())
	}
	if refusal := s.permitUnixUser(r, q); refusal != nil {
		return refusal
	}
	if left := s.timeLeft(r.record); r.record.GetUntilNs() != 0 && (q.GetTtlNs() <= 0 || q.GetTtlNs() > left) {
		return notAllowed("cannot invite %s for longer than your own access lasts; give a --ttl below %v", q.GetName(), nanoseconds(left).Truncate(time.Second))
	}
	return nil
}

// Authorize decides which members a caller may be. The rules here distinguish the processes of
// callers with the same rights, also in an open cluster.
//
// Incarnations and spawn orders are public, so they prove nothing. A caller speaks for a member if
// it has a secret that only the member received:
//
//	request                              who may send it
//	Join as a host that keeps its ranks  the agent with the key of the host
//	Join as a rank that a host runs      its program, which has the pass of the run
//	Join in any other seat               any caller; while a lease runs, only with the holder's key or with take_over
//	Leave, Hello                         the process with the nonce of the join that made the member
//	reports, confirm, stop_result        a session whose hello was accepted for the member
//	post, receipt, interest              likewise: the newest such session
//	held ranks, started, exited          a session whose hello was accepted for the host that runs the rank
//
// The first four are checked here alone. The leader checks the others against its sessions, and
// their effects are checked again here. No answer, event or error contains a key, a nonce or a
// pass. The one exception is the spawn order, which brings the pass to its host.

// joinedAs returns the record of an incarnation, Detached or not; nil if its seat has another one.
func (s *State) joinedAs(p *musterv1.ProcRef) *record {
	if rec := s.holder(id.SeatOf(p)); rec != nil && rec.incarnation == p.GetIncarnation() {
		return rec
	}
	return nil
}

// HostOf returns the present host that has a rank, whether or not it runs it; nil if there is none.
func (s *State) HostOf(rank *musterv1.ProcRef) *musterv1.ProcRef {
	w := s.worlds[rank.GetWorld()]
	if w == nil {
		return nil
	}
	return s.hostRecord(s.hostOf(w, rank.GetRank())).ref()
}

// HostOfRun returns the host that may report about a run of a rank: the present one of the rank or,
// for a run that outlived its world, the one that had it; nil if there is none.
func (s *State) HostOfRun(rank *musterv1.ProcRef, order uint64) *musterv1.ProcRef {
	m := id.SeatOf(rank)
	if _, rec := s.lookup(m); rec.spawnedBy() != order {
		if op, i := s.unreported(s.endedAt(m.World, order), m, order); op != nil {
			return s.hostRecord(s.hostAt(op.targets[i].Via.GetRank())).ref()
		}
	}
	return s.HostOf(rank)
}

// isHost reports whether a host may report about a run of a rank.
func (s *State) isHost(host, rank *musterv1.ProcRef, order uint64) bool {
	present := s.HostOfRun(rank, order)
	return present != nil && id.SeatOf(present) == id.SeatOf(host) && present.Incarnation == host.GetIncarnation()
}

// passOf returns the secret of a run of a rank; empty if there is no host. It is made of the host's
// key and the spawn order, so it stays the same when the host or the rank takes a new incarnation.
func (s *State) passOf(w *world, rank *record) string {
	host := s.hostRecord(s.hostOf(w, rank.rank))
	if host == nil {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(host.key()))
	fmt.Fprintf(mac, "%s/%d/%d", rank.world(), rank.rank, rank.order)
	return hex.EncodeToString(mac.Sum(nil)[:16])
}

// hasPass reports whether a caller may join as a rank that a host runs.
func (s *State) hasPass(w *world, rank *record, pass string) bool {
	return pass != "" && rank.order != 0 && pass == s.passOf(w, rank)
}
