package fsm

import (
	"cmp"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Rights: what may a caller do, and with whose worlds?
//
// A server verifies the credential of a call, and names the sender in a Caller. A Caller holds no
// rights. RightsOf looks them up for each request, so a new grant or a revocation applies at once.
// The rows of permit (rules_access_authorize.go) then compare them with the request.
//
//	credential   is valid                                    and gives
//	node         always                                      no role
//	root         always: it proves the cluster's secret      the role operator, without a team
//	identity     until it is replaced, revoked or expired    the grant of the identity
//	Unix login   see checkUnixLogin                          the same, but it invites nobody
//	invitation   as an identity; permitTake limits its use   no role; it serves to log in
//	pass         until the run of its rank has ended         the role proc, for that rank
//	none         in an open cluster                          the role operator, without a team
//
// The session of a browser has the rights of the caller that has opened it. A ticket has no role.
//
// Three things limit a caller:
//
//   - Its role (hasRole). An operator has the rights of all roles, and a user also has those of a
//     reader. An operator without a team is an administrator.
//   - Its team (covers). A caller with a team reaches only the worlds, hosts and identities of that
//     team, and reads shared hosts. A caller without a team reaches all teams, unless it is a pass.
//     The name of a world belongs to one team at a time (teamOfName).
//   - The owner of a world, which is the identity that has created it (ownsWorld). Users change
//     only their own worlds, and operators all worlds that they cover. But only the owner chooses
//     what runs in a world with a Unix user or a submitted environment (permitActAs).
//
// The scripts access.txt, teams.txt, people.txt and people_private.txt in testdata show the rules.

// Short names for the roles.
const (
	roleNone     = musterv1.Grant_ROLE_UNSPECIFIED
	roleOperator = musterv1.Grant_ROLE_OPERATOR
	roleUser     = musterv1.Grant_ROLE_USER
	roleReader   = musterv1.Grant_ROLE_READER
	roleHost     = musterv1.Grant_ROLE_HOST
	roleProc     = musterv1.Grant_ROLE_PROC
)

// Rights are what a caller may do in the present state. Authorize returns them, and reads take them
// to omit what the caller may not see. The zero value has none.
type Rights struct {
	// Role is unspecified for nodes, invitations and tickets. A pass has ROLE_PROC.
	Role musterv1.Grant_Role
	// Team and World restrict the role, as in a Grant.
	Team, World string
	// UnixUser runs the programs of the caller's worlds. If it is empty, each agent chooses the user.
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

// RightsOf returns the rights of a caller, or why its credential is not valid.
func (s *State) RightsOf(c *musterv1.Caller) (Rights, *musterv1.Refusal) {
	r, refusal := s.SessionRightsOf(c)
	if refusal == nil && r.record != nil && s.isOverdue(r.record) {
		return Rights{}, s.refuseOverdue(r.record)
	}
	return r, refusal
}

// SessionRightsOf is RightsOf for a caller that keeps up a membership. It ignores the date of the
// identity. Only cluster time ends a membership, so a leader with a wrong clock costs no job its
// hosts.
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
		if c.Kind == musterv1.Caller_KIND_IDENTITY {
			g := r.record.Grant
			r.Role, r.Team, r.World, r.UnixUser = g.Role, g.Team, g.World, g.UnixUser
			r.Single = isSingleHost(r.record)
		}
	case musterv1.Caller_KIND_PASS:
		if refusal := s.checkRunOfPass(c); refusal != nil {
			return Rights{}, refusal
		}
		rec := s.worlds[c.Name].rec
		r.Role, r.Team, r.World = roleProc, rec.Team, c.Name
		r.Single = true
		r.generation, r.job = rec.Generation, rec.Replica.GetGeneration()
	default:
		if s.core.Security.GetSecured() {
			return Rights{}, unknownCaller(false,
				"this cluster is secured; ask an operator to run 'muster access add YOU', then run 'muster login'")
		}
		r.Role = roleOperator
	}
	if len(c.GetBrowser()) > 0 {
		session := s.browserOf(c)
		endedForGood := session == nil
		if endedForGood || s.isOverdue(session) {
			return Rights{}, unknownCaller(endedForGood, "the session of this browser has ended; log in again")
		}
		if session.Ticket {
			r.Role = roleNone
		}
	}
	r.Shares = s.hasTeams() && !r.IsAdmin()
	return r, nil
}

// checkCredential refuses a caller if its identity has another credential, or has ended for good.
// rec may be nil.
func (s *State) checkCredential(c *musterv1.Caller, rec *musterv1.AccessRecord) *musterv1.Refusal {
	const remedy = "; ask an operator for a new invitation"
	if c.UnixLogin != nil {
		return s.checkUnixLogin(c, rec)
	}
	stored := rec.GetCredential()
	if c.Kind == musterv1.Caller_KIND_INVITATION {
		stored = rec.GetInvitation().GetCredential()
	}
	if stored == nil || stored.Serial != c.Serial {
		return unknownCaller(false, "%s no longer has this credential"+remedy, c.Name)
	}
	return s.checkHasNotEnded(rec, remedy)
}

// checkHasNotEnded refuses an identity that has ended for good. remedy ends the message.
func (s *State) checkHasNotEnded(rec *musterv1.AccessRecord, remedy string) *musterv1.Refusal {
	switch {
	case rec.RevokedBy != "":
		return unknownCaller(true, "%s was revoked by %s%s", rec.Name, rec.RevokedBy, remedy)
	case !s.isValidByClusterTime(rec):
		return unknownCaller(true, "the access of %s has expired%s", rec.Name, remedy)
	}
	return nil
}

// checkRunOfPass refuses a pass unless its run is the present one of its rank, and has not ended.
// The serial of a pass is the spawn order of the run.
func (s *State) checkRunOfPass(c *musterv1.Caller) *musterv1.Refusal {
	_, rec := s.lookup(id.Worker(c.Name, c.Rank))
	switch {
	case c.Serial == 0 || c.Serial > s.core.Number || s.Unused() || s.isOfOtherCluster(c.Serial):
		return unknownCaller(false, "this node does not have the run of %s yet; try again", CallerName(c))
	case rec.spawnedBy() != c.Serial || rec.assigned() == musterv1.Assignment_STATE_ENDED:
		return unknownCaller(true, "the pass of %s is no longer valid: that run is over", CallerName(c))
	}
	return nil
}

// unknownCaller refuses a credential. A final refusal tells the caller that a retry is useless.
func unknownCaller(final bool, format string, args ...any) *musterv1.Refusal {
	r := refuse(musterv1.Reason_REASON_UNKNOWN_CALLER, format, args...).GetRefusal()
	r.Final = final
	return r
}

// isSingleHost reports whether an identity belongs to one machine. Several hosts may share a
// lasting token or a certificate.
func isSingleHost(rec *musterv1.AccessRecord) bool {
	return rec.Grant.Role == roleHost && !rec.Lasting && rec.Certificate == ""
}

// Roles.

// hasRole reports whether the caller has the rights of a role.
func (r Rights) hasRole(role musterv1.Grant_Role) bool {
	if r.Role == role || r.Role == roleOperator {
		return true
	}
	return r.Role == roleUser && role == roleReader
}

// isKind reports whether the caller has shown a kind of credential.
func (r Rights) isKind(kind musterv1.Caller_Kind) bool { return r.caller.GetKind() == kind }

// IsAdmin reports whether the caller is an operator without a team.
func (r Rights) IsAdmin() bool { return r.Role == roleOperator && r.Team == "" }

// SeesAll reports whether the caller may read all worlds and hosts.
func (r Rights) SeesAll() bool { return r.hasRole(roleReader) && r.Team == "" }

// MayCreateWorlds reports whether the caller is a user or an operator.
func (r Rights) MayCreateWorlds() bool { return r.hasRole(roleUser) }

// mayBeRank reports whether the caller's role lets it join some worlds.
func (r Rights) mayBeRank() bool { return r.hasRole(roleProc) || r.Role == roleUser }

// isBoundToOtherWorld reports whether the caller's rights apply only to a world of another name.
func (r Rights) isBoundToOtherWorld(name string) bool { return r.World != "" && r.World != name }

// Grant returns the role and its restrictions.
func (r Rights) Grant() *musterv1.Grant {
	return &musterv1.Grant{Role: r.Role, Team: r.Team, World: r.World, UnixUser: r.UnixUser, Logins: r.hasLogins()}
}

// Teams.

// covers reports whether the caller's role applies to the worlds, hosts and identities of a team.
func (r Rights) covers(team string) bool { return r.Team == team || r.coversAllTeams() }

// coversAllTeams reports whether no team restricts the caller. The pass of a world without a team
// covers no team.
func (r Rights) coversAllTeams() bool { return r.Team == "" && !r.isKind(musterv1.Caller_KIND_PASS) }

// coversName reports whether the name of a world is free, or belongs to a team that the caller
// covers.
func (s *State) coversName(r Rights, name string) bool {
	if r.coversAllTeams() {
		return true
	}
	team, taken := s.teamOfName(name)
	return !taken || r.covers(team)
}

// coversSeat is coversName for a rank, whose holder may be a Detached member of another team.
func (s *State) coversSeat(r Rights, m id.Seat) bool {
	if !s.coversName(r, m.World) {
		return false
	}
	rec := s.detached[m]
	return rec == nil || r.covers(rec.extras().team)
}

// teamOfName returns the team to which the name of a world belongs. The first of these that exists
// decides: the living world, the job, the last ended world, the first Detached member.
func (s *State) teamOfName(name string) (team string, taken bool) {
	if w := s.worlds[name]; w != nil {
		return w.rec.Team, !w.isUnowned()
	}
	if j := s.jobWithName(name); j != nil {
		return j.rec.Team, true
	}
	if old := s.latestEnded(name); old != nil {
		return old.Team, true
	}
	s.detachedInOrder.Ascend(id.Worker(name, 0), func(first id.Seat) bool {
		if first.World == name {
			team, taken = s.detached[first].extras().team, true
		}
		return false
	})
	return team, taken
}

// isUnowned reports whether w exists only because shared hosts are reserved for it.
func (w *world) isUnowned() bool {
	return w.rec.Team == "" && w.rec.Spec == nil && w.members.len() == 0
}

// giveToCallersTeam gives w to the caller's team if w is unowned. w may be nil.
func (s *State) giveToCallersTeam(w *world) {
	if team := s.entry.rights.Team; w != nil && team != "" && w.isUnowned() {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Team = team })
		s.indexReservedHosts(w)
	}
}

// readable is a world, or an event of a world.
type readable interface {
	GetWorld() string
	GetGeneration() uint64
	GetTeam() string
}

// sees reports whether the caller may read a generation of a world. A pass sees its own world and
// the other worlds of its job, while they live. A host sees the living worlds that have a place on
// it. The other roles see the worlds that their grants cover.
func (s *State) sees(r Rights, of readable) bool {
	switch {
	case r.SeesAll(), s.isInJobOfPass(r, of.GetGeneration()):
		return true
	case of.GetWorld() == "", !r.covers(of.GetTeam()), r.isBoundToOtherWorld(of.GetWorld()):
		return false
	}
	living := s.byGeneration[of.GetGeneration()]
	switch {
	case r.isKind(musterv1.Caller_KIND_PASS):
		return living != nil
	case r.Role == roleHost:
		h := s.pool.byName[r.record.Host]
		isOwnHost := h != nil && h.rec.Owner == r.owner()
		return living != nil && isOwnHost && s.hasPlaceOf(h, living)
	}
	return r.hasRole(roleReader) || r.Role == roleProc
}

// seesHost reports whether the caller may read a host. The role host sees only its own hosts.
func (r Rights) seesHost(h *host) bool {
	if r.Role == roleHost {
		return h.rec.Owner == r.owner()
	}
	isSharedOrCovered := h.rec.Team == "" || r.covers(h.rec.Team)
	return r.hasRole(roleReader) && isSharedOrCovered
}

// Owners.

// rootOwner stands for all callers that have the cluster's secret.
const rootOwner = "root"

// owner returns the name under which the state stores the caller's worlds and hosts.
func (r Rights) owner() string {
	if r.isKind(musterv1.Caller_KIND_ROOT) {
		return rootOwner
	}
	return r.record.GetName()
}

// Owner returns the owner of the worlds that the caller creates; empty if it has no credential.
func (r Rights) Owner() string { return r.owner() }

// setOwnerOf makes the caller the owner of a world that has just got its spec. It also fixes as
// whom the program runs, and the proof that permitActAs requires. Later changes of the identity do
// not reach the world.
func (r Rights) setOwnerOf(rec *musterv1.WorldRecord) {
	rec.Owner = r.owner()
	if rec.Spec.GetExec() == nil {
		return
	}
	if r.UnixUser != "" {
		rec.UnixUser = r.UnixUser
		return
	}
	rec.Unprivileged = r.Role == roleUser
	if rec.Spec.GetEnvironment() != nil || rec.Spec.Private {
		rec.OwnerSerial = r.record.GetCredential().GetSerial()
	}
}

// ownsWorld reports whether the caller has the name of the world's owner. rec may be nil.
func (r Rights) ownsWorld(rec *musterv1.WorldRecord) bool {
	return rec.GetOwner() != "" && rec.Owner == r.owner() && r.covers(rec.Team)
}

// ownsHost reports whether the caller has the name and the team with which a host has joined.
func (r Rights) ownsHost(h *host) bool { return h.rec.Owner == r.owner() && h.rec.Team == r.Team }

// mayChange reports whether the caller may change a world that it sees.
func (r Rights) mayChange(rec *musterv1.WorldRecord) bool {
	if r.Role == roleUser {
		return r.ownsWorld(rec)
	}
	return r.Role == roleOperator
}

// permitOwn refuses a user that does not own a world. It refuses no other role. rec may be nil.
func (r Rights) permitOwn(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	switch {
	case r.Role != roleUser || rec == nil || r.ownsWorld(rec):
		return nil
	case rec.Owner == "":
		return notAllowed("cannot %s world %s: it has no owner, and a user changes only its own worlds; ask an operator",
			verb, rec.World)
	}
	refusal := notAllowed("cannot %s world %s: it belongs to %s; ask its owner or an operator", verb, rec.World, rec.Owner)
	return withDetail(refusal, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, rec.World)
}

// permitActAs refuses all but the owner of a world with a Unix user or a submitted environment.
// It also refuses the callers that may not read a private world, and keeps a team's operators out
// of the accounts that the cluster has assigned. rec may be nil.
//
// An operator can get any name of its team, by a new invitation for that name. So the name alone
// proves nothing: the caller must also have the Unix user, or else the token that created the
// world.
func (r Rights) permitActAs(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: "
	hasOwner := rec.GetOwner() != ""
	switch {
	case hasOwner && rec.UnixUser != "":
		if !r.ownsWorld(rec) {
			return notAllowed(cannot+"it runs as the Unix user %s; only its owner %s may",
				verb, rec.World, rec.UnixUser, rec.Owner)
		}
		if !r.provesOwnership(rec) {
			return notAllowed(cannot+"it runs as the Unix user %s, which is not yours; submit it again",
				verb, rec.World, rec.UnixUser)
		}
	case hasOwner && rec.Spec.GetEnvironment() != nil:
		if !r.ownsWorld(rec) {
			return notAllowed(cannot+"it has a submitted environment; only its owner %s may", verb, rec.World, rec.Owner)
		}
		if !r.provesOwnership(rec) {
			return notAllowed(cannot+"its environment was submitted with an earlier token of %s; submit it again",
				verb, rec.World, rec.Owner)
		}
	case rec.GetAccountId() != 0 && !rec.Spec.GetPrivate() && !r.ownsWorld(rec) && !r.IsAdmin():
		return notAllowed(cannot+"it runs under the account of %s; only its owner and the administrators may",
			verb, rec.World, rec.Owner)
	}
	return r.PermitPrivate(verb, rec)
}

// provesOwnership reports whether the caller has the Unix user of a world. If the world has none,
// the caller needs the token that created the world. Check ownsWorld first.
func (r Rights) provesOwnership(rec *musterv1.WorldRecord) bool {
	if rec.UnixUser != "" {
		return rec.UnixUser == r.UnixUser
	}
	return rec.OwnerSerial == r.record.GetCredential().GetSerial()
}

// Names of callers and grants, for people. Events and refusals quote them.

// CallerName returns the name of a caller; empty if it has none.
func CallerName(c *musterv1.Caller) string {
	name := clipTo(c.GetName(), MaxName)
	switch c.GetKind() {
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
	if g.GetLogins() {
		text += " that may vouch for its users"
	}
	return text
}
