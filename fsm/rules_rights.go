package fsm

import (
	"cmp"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Short names for the rules about access.
const (
	roleOperator = musterv1.Grant_ROLE_OPERATOR
	roleUser     = musterv1.Grant_ROLE_USER
	roleReader   = musterv1.Grant_ROLE_READER
	roleHost     = musterv1.Grant_ROLE_HOST
	roleProc     = musterv1.Grant_ROLE_PROC

	// rootOwner stands for all callers that have the cluster's secret.
	rootOwner = "root"
)

// Rights are what a caller may do in the present state. Authorize returns them, and reads take them
// to omit what the caller may not see. The zero value has none.
type Rights struct {
	// Role is unspecified for nodes, invitations and tickets. That of a pass is ROLE_PROC.
	Role musterv1.Grant_Role
	// Team and World restrict the role, as in a Grant.
	Team, World string
	// UnixUser runs the programs of the caller's worlds; empty = the user that each agent chooses.
	UnixUser string
	// Shares reports whether WithinShare applies to the caller.
	Shares bool
	// Single reports whether the credential belongs to one process: a pass, or the own token of a
	// host.
	Single bool

	caller     *musterv1.Caller
	record     *musterv1.AccessRecord // of an identity or invitation
	generation uint64                 // of the world of a pass
	job        uint64                 // generation of the job of a pass; 0 if it has none
}

// AllRights returns the rights of a process that reads its own state.
func AllRights() Rights { return Rights{Role: roleOperator} }

// IsAdmin reports whether the caller is an operator without a team.
func (r Rights) IsAdmin() bool { return r.Role == roleOperator && r.Team == "" }

// SeesAll reports whether the caller may read all worlds and hosts.
func (r Rights) SeesAll() bool { return r.has(roleReader) && r.Team == "" }

// has reports whether the caller has the rights of a role.
func (r Rights) has(role musterv1.Grant_Role) bool {
	return r.Role == role || r.Role == roleOperator || r.Role == roleUser && role == roleReader
}

func (r Rights) is(kind musterv1.Caller_Kind) bool { return r.caller.GetKind() == kind }

// covers reports whether the role applies to what a team owns. The pass of a world without a team
// covers no team.
func (r Rights) covers(team string) bool {
	return r.Team == team || r.Team == "" && !r.is(musterv1.Caller_KIND_PASS)
}

// owner returns the name under which the state notes what belongs to the caller.
func (r Rights) owner() string {
	if r.is(musterv1.Caller_KIND_ROOT) {
		return rootOwner
	}
	return r.record.GetName()
}

// CallerName returns the name of a caller for people; empty if it has none.
func CallerName(c *musterv1.Caller) string {
	switch name := clipTo(c.GetName(), MaxName); c.GetKind() {
	case musterv1.Caller_KIND_NODE:
		return "node " + name
	case musterv1.Caller_KIND_PASS:
		return fmt.Sprintf("rank %d of %s", c.Rank, name)
	default:
		return name
	}
}

// RoleName returns a role as the command line shows it.
func RoleName(role musterv1.Grant_Role) string {
	names := map[musterv1.Grant_Role]string{
		roleOperator: "operator", roleUser: "user", roleReader: "reader", roleHost: "host", roleProc: "proc",
	}
	return cmp.Or(names[role], "none")
}

// GrantText describes a grant, for example "a reader of team vision".
func GrantText(g *musterv1.Grant) string {
	text := "a " + RoleName(g.GetRole())
	if g.GetRole() == roleOperator {
		text = "an operator"
	}
	if g.GetWorld() != "" {
		text += " of world " + g.World
	}
	if g.GetTeam() != "" {
		text += " of team " + g.Team
	}
	if g.GetUnixUser() != "" {
		text += " with the Unix user " + g.UnixUser
	}
	return text
}

// Grant returns the role and its restrictions.
func (r Rights) Grant() *musterv1.Grant {
	return &musterv1.Grant{Role: r.Role, Team: r.Team, World: r.World, UnixUser: r.UnixUser}
}

// RightsOf returns the rights of a caller, or why its credential is not valid.
func (s *State) RightsOf(c *musterv1.Caller) (Rights, *musterv1.Refusal) {
	r, refusal := s.SessionRightsOf(c)
	if refusal == nil && r.record != nil && s.isOverdue(r.record) {
		return Rights{}, s.refuseOverdue(r.record)
	}
	return r, refusal
}

// SessionRightsOf is RightsOf for a caller that keeps up a membership. Only cluster time ends that,
// so that a leader with a wrong clock costs no job its hosts.
func (s *State) SessionRightsOf(c *musterv1.Caller) (Rights, *musterv1.Refusal) {
	r := Rights{caller: c}
	switch c.GetKind() {
	case musterv1.Caller_KIND_NODE:
		return r, nil
	case musterv1.Caller_KIND_ROOT:
		r.Role = roleOperator
	case musterv1.Caller_KIND_IDENTITY, musterv1.Caller_KIND_INVITATION:
		r.record = s.access.get(c.Name)
		if refusal := s.checkCredential(c, r.record); refusal != nil {
			return Rights{}, refusal
		}
		if g := r.record.Grant; c.Kind == musterv1.Caller_KIND_IDENTITY {
			r.Role, r.Team, r.World, r.UnixUser, r.Single = g.Role, g.Team, g.World, g.UnixUser, isSingleHost(r.record)
		}
	case musterv1.Caller_KIND_PASS:
		_, rec := s.lookup(id.Worker(c.Name, c.Rank))
		switch {
		case c.Serial == 0 || c.Serial > s.core.Number || s.Unused():
			return Rights{}, unknownCaller(false, "this node does not have the run of %s yet; try again", CallerName(c))
		case rec.spawnedBy() != c.Serial || rec.assigned() == musterv1.Assignment_STATE_ENDED:
			return Rights{}, unknownCaller(true, "the pass of %s is no longer valid: that run is over", CallerName(c))
		}
		r.Role, r.Team, r.World, r.Single = roleProc, s.worlds[c.Name].rec.Team, c.Name, true
		r.generation, r.job = s.worlds[c.Name].rec.Generation, s.worlds[c.Name].rec.Replica.GetGeneration()
	default:
		if s.core.Security.GetSecured() {
			return Rights{}, unknownCaller(false, "this cluster is secured; ask an operator to run 'muster access add YOU', then run 'muster login'")
		}
		r.Role = roleOperator
	}
	if len(c.GetBrowser()) > 0 {
		if session := s.browserOf(c); session == nil || s.isOverdue(session) {
			return Rights{}, unknownCaller(session == nil, "the session of this browser has ended; log in again")
		} else if session.Ticket {
			r.Role = 0
		}
	}
	r.Shares = s.hasTeams() && !r.IsAdmin()
	return r, nil
}

// isSingleHost reports whether an identity is that of one machine.
func isSingleHost(rec *musterv1.AccessRecord) bool {
	return rec.Grant.Role == roleHost && !rec.Lasting && rec.Certificate == ""
}

// checkCredential refuses a caller whose record, which may be nil, no longer has its credential.
func (s *State) checkCredential(c *musterv1.Caller, rec *musterv1.AccessRecord) *musterv1.Refusal {
	const remedy = "; ask an operator for a new invitation"
	shown := rec.GetCredential()
	if c.Kind == musterv1.Caller_KIND_INVITATION {
		shown = rec.GetInvitation().GetCredential()
	}
	switch {
	case shown == nil || shown.Serial != c.Serial:
		return unknownCaller(false, "%s no longer has this credential"+remedy, c.Name)
	case rec.RevokedBy != "":
		return unknownCaller(true, "%s was revoked by %s"+remedy, c.Name, rec.RevokedBy)
	case !s.lasts(rec):
		return unknownCaller(true, "the access of %s has expired"+remedy, c.Name)
	}
	return nil
}

func unknownCaller(final bool, format string, args ...any) *musterv1.Refusal {
	r := refuse(musterv1.Reason_REASON_UNKNOWN_CALLER, format, args...).GetRefusal()
	r.Final = final
	return r
}

// ownerOf returns the team that has a name. That is the team of the living world, else of the job,
// else of the last ended world, else of the first Detached member.
func (s *State) ownerOf(name string) (team string, taken bool) {
	if w := s.worlds[name]; w != nil {
		return w.rec.Team, !w.isUnowned()
	}
	if j := s.jobWithName(name); j != nil {
		return j.rec.Team, true
	}
	if old := s.latestEnded(name); old != nil {
		return old.Team, true
	}
	s.inOrder.Ascend(id.Worker(name, 0), func(m id.Seat) bool {
		if taken = m.World == name; taken {
			team = s.detached[m].extras().team
		}
		return false
	})
	return team, taken
}

// isUnowned reports whether w exists only because shared hosts are reserved for it.
func (w *world) isUnowned() bool {
	return w.rec.Team == "" && w.rec.Spec == nil && w.members.len() == 0
}

// own gives an unowned world, which may be nil, to the caller's team.
func (s *State) own(w *world) {
	if team := s.entry.rights.Team; w != nil && team != "" && w.isUnowned() {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Team = team })
		s.findReserved(w)
	}
}

// coversName reports whether the name of a world is free, or belongs to a team that the caller
// covers.
func (s *State) coversName(r Rights, name string) bool {
	if r.Team == "" && !r.is(musterv1.Caller_KIND_PASS) {
		return true
	}
	team, taken := s.ownerOf(name)
	return !taken || r.covers(team)
}

// coversSeat is coversName for a rank, which a Detached member of another team may hold.
func (s *State) coversSeat(r Rights, m id.Seat) bool {
	rec := s.detached[m]
	return s.coversName(r, m.World) && (rec == nil || r.covers(rec.extras().team))
}

// readable is a world, or an event of one.
type readable interface {
	GetWorld() string
	GetGeneration() uint64
	GetTeam() string
}

// sees reports whether the caller may read a generation of a world.
func (s *State) sees(r Rights, of readable) bool {
	switch {
	case r.SeesAll(), s.isInJobOfPass(r, of.GetGeneration()):
		return true
	case of.GetWorld() == "" || !r.covers(of.GetTeam()) || r.World != "" && r.World != of.GetWorld():
		return false
	}
	w := s.byGeneration[of.GetGeneration()]
	switch {
	case r.is(musterv1.Caller_KIND_PASS):
		return w != nil
	case r.Role == roleHost:
		h := s.pool.byName[r.record.Host]
		return w != nil && h != nil && h.rec.Owner == r.owner() && s.hasPlaceOf(h, w)
	}
	return r.has(roleReader) || r.Role == roleProc
}

// seesHost reports whether the caller may read a host.
func (r Rights) seesHost(h *host) bool {
	if r.Role == roleHost {
		return h.rec.Owner == r.owner()
	}
	return r.has(roleReader) && (h.rec.Team == "" || r.covers(h.rec.Team))
}

// A world belongs to the identity that created it. Users change only their own worlds, and
// operators all of their team. But only its owner chooses what runs in a world with a Unix user or
// a submitted environment.

// MayCreateWorlds reports whether the caller is a user or an operator.
func (r Rights) MayCreateWorlds() bool { return r.has(roleUser) }

// Owner returns the owner of the worlds that the caller creates; empty if it has no credential.
func (r Rights) Owner() string { return r.owner() }

// leastCreator returns the role that a refusal suggests for the creation of worlds.
func (s *State) leastCreator() musterv1.Grant_Role {
	if s.follows(usersOwnWorlds) {
		return roleUser
	}
	return roleOperator
}

// sign makes the caller the owner of a world that has just got its spec. Later changes of the
// identity do not reach the world.
func (r Rights) sign(rec *musterv1.WorldRecord) {
	rec.Owner = r.owner()
	switch {
	case rec.Spec.GetExec() == nil:
	case r.UnixUser != "":
		rec.UnixUser = r.UnixUser
	default:
		rec.Unprivileged = r.Role == roleUser
		if rec.Spec.GetEnvironment() != nil || rec.Spec.Private {
			rec.OwnerSerial = r.record.GetCredential().GetSerial()
		}
	}
}

// ownsWorld reports whether the caller has the name of the world's owner. rec may be nil.
func (r Rights) ownsWorld(rec *musterv1.WorldRecord) bool {
	return rec.GetOwner() != "" && rec.Owner == r.owner() && r.covers(rec.Team)
}

// mayChange reports whether the caller may change a world that it sees.
func (r Rights) mayChange(rec *musterv1.WorldRecord) bool {
	return r.Role == roleOperator || r.Role == roleUser && r.ownsWorld(rec)
}

// permitOwn refuses a user's change of another's world. rec may be nil.
func (r Rights) permitOwn(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	switch {
	case r.Role != roleUser || rec == nil || r.ownsWorld(rec):
		return nil
	case rec.Owner == "":
		return notAllowed("cannot %s world %s: it has no owner, and a user changes only its own worlds; ask an operator", verb, rec.World)
	}
	return notAllowed("cannot %s world %s: it belongs to %s; ask its owner or an operator", verb, rec.World, rec.Owner)
}

// permitName refuses an upsert that would change or replace the world of another. A world that has
// not been created belongs to nobody yet.
func (s *State) permitName(r Rights, q *musterv1.UpsertWorldRequest) *musterv1.Refusal {
	if s.requestedName(q) != q.GetSpec().GetWorld() { // a new, numbered name
		return nil
	}
	rec := s.latestRecord(q.GetSpec().GetWorld())
	if rec.GetSpec() == nil || q.GetAgain() {
		rec = s.latestEnded(q.GetSpec().GetWorld())
	}
	switch {
	case rec.GetSpec() == nil || !r.covers(rec.Team): // the rules between teams decide
		return nil
	case q.GetAgain():
		return cmp.Or(r.permitOwn("rerun", rec), r.permitActAs("rerun", rec))
	case rec.Ended == 0 && !q.GetLabelsOnly() && r.PermitPrivate("create", rec) != nil: // the answer would confirm a guess of its spec
		return privateName("create world", rec)
	case q.GetLabelsOnly() || rec.Ended == 0 && len(q.GetLabels()) > 0:
		return r.permitOwn("change", rec)
	case r.Role == roleUser && !r.ownsWorld(rec):
		return notAllowed("cannot create world %s: the name belongs to %s; choose another name", rec.World, cmp.Or(rec.Owner, "an operator"))
	}
	return nil
}

// permitControl refuses a caller that may not act as the program of a world: run a command beside
// it, replace it, or run it again.
func (s *State) permitControl(r Rights, verb, world string) *musterv1.Refusal {
	rec := s.latestRecord(world)
	if refusal := cmp.Or(s.permitChange(r, verb, world), r.permitActAs(verb, rec)); refusal != nil {
		return refusal
	}
	if r.Role == roleUser && rec.GetSpec().GetExec() != nil && rec.UnixUser == "" && !rec.Unprivileged {
		return notAllowed("cannot %s world %s: you created it as an operator, so it may run as root; create it again", verb, world)
	}
	return nil
}

// permitActAs refuses all but the owner of a world with a Unix user or a submitted environment,
// and the callers that may not read a private one. rec may be nil.
//
// An operator can get any name of its team, by a new invitation for it. So the name alone proves
// nothing: the caller must also have the Unix user, or else the token that created the world.
func (r Rights) permitActAs(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: "
	switch {
	case rec.GetOwner() == "" || rec.UnixUser == "" && rec.Spec.GetEnvironment() == nil:
	case !r.ownsWorld(rec) && rec.UnixUser != "":
		return notAllowed(cannot+"it runs as the Unix user %s; only its owner %s may", verb, rec.World, rec.UnixUser, rec.Owner)
	case !r.ownsWorld(rec):
		return notAllowed(cannot+"it has a submitted environment; only its owner %s may", verb, rec.World, rec.Owner)
	case rec.UnixUser != "" && rec.UnixUser != r.UnixUser:
		return notAllowed(cannot+"it runs as the Unix user %s, which is not yours; submit it again", verb, rec.World, rec.UnixUser)
	case rec.UnixUser == "" && rec.OwnerSerial != r.record.GetCredential().GetSerial():
		return notAllowed(cannot+"its environment was submitted with an earlier token of %s; submit it again", verb, rec.World, rec.Owner)
	}
	return r.PermitPrivate(verb, rec)
}

// mayBeRank reports whether the caller's role lets it join any world.
func (r Rights) mayBeRank() bool { return r.has(roleProc) || r.Role == roleUser }

// isClosedTo reports whether a seat is in a world that a user does not own. Its members may still
// ask about a world that is forgotten.
func (s *State) isClosedTo(r Rights, m id.Seat) bool {
	if r.Role != roleUser {
		return false
	}
	rec := s.latestRecord(m.World)
	return rec != nil && !r.ownsWorld(rec) || rec == nil && s.detached[m] != nil
}

// permitUserJoin lets a user join only living worlds of its own. Any other join would create a
// world without an owner.
func (s *State) permitUserJoin(r Rights, name string) *musterv1.Refusal {
	if w := s.worlds[name]; r.Role != roleUser || w != nil && r.ownsWorld(w.rec) {
		return nil
	}
	return notAllowed("cannot join world %s: a user joins only its own worlds; create the world first, or ask for a token with the role proc", name)
}
