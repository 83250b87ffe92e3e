package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Identities: how a person or a machine gets a credential, and loses it.
//
// An identity is a name with a grant, and perhaps with a lifetime
// (rules_access_credential_expiry.go). Its credential is a token or a certificate. Callers draw
// tokens and invitations themselves, and the state stores only their hashes.
//
//  1. An operator invites a name (applyInvite). The request brings an invitation, a lasting token,
//     or the name of a certificate. The last two need no further step.
//  2. The invited caller exchanges the invitation for a token within a day (applyTake). An
//     invitation with several uses makes a group: each caller becomes the identity GROUP/MACHINE.
//  3. The identity of a single host is bound to the name under which it joins the pool (bindHost).
//  4. Another invitation of the name renews the identity, and passes the new grant on to the
//     members of a group. If the identity has ended, a new one replaces it (isRenewedBy).
//  5. An operator revokes the identity (applyRevoke). Its hosts leave the pool at once. The record
//     stays for 30 days or until its name is reused, so that the caller learns why it is refused.
//
// An expired identity also stays, but only until the table is too full for a new one. A Unix
// login creates an identity without these steps (rules_access_unix_logins.go).
//
// No two identities have the same hash or the same host, and an identity never changes its team. An
// operator grants no team or lifetime beyond its own (permitInvite). Only an administrator decides
// which identity gets a Unix user, and who receives the token of such an identity.
//
// The scripts access.txt, teams.txt, people.txt and people_private.txt in testdata show the rules.

const (
	// maxIdentities has room for an identity for each host, and as many others.
	maxIdentities = 2 * maxHosts
	maxInviters   = 32
	maxTTL        = 10 * year
)

// permitInvite refuses to grant a right that the caller lacks. The row in permit checks the role.
func (s *State) permitInvite(r Rights, q *musterv1.InviteRequest) *musterv1.Refusal {
	if refusal := r.permitLastingCredential(q); refusal != nil {
		return refusal
	}
	if q.GetCertificate() != "" && !r.IsAdmin() { // the certificate could belong to another team's program
		return r.refuseAction("map a certificate", roleOperator)
	}
	if team := q.GetGrant().GetTeam(); team != "" && !r.covers(team) {
		return r.refuseAction("invite for team "+team, roleOperator)
	}
	if rec := s.access.get(q.GetName()); rec != nil && !r.covers(rec.Grant.Team) {
		return nameTaken("invite", q.GetName())
	}
	if refusal := cmp.Or(s.permitUnixUser(r, q), s.permitLogins(r, q)); refusal != nil {
		return refusal
	}
	if r.record.GetUntilNs() == 0 { // the caller never expires
		return nil
	}
	if left := s.timeLeft(r.record); q.GetTtlNs() <= 0 || q.GetTtlNs() > left {
		return notAllowed("cannot invite %s for longer than your own access lasts; give a --ttl below %v",
			q.GetName(), nanoseconds(left).Truncate(time.Second))
	}
	return nil
}

// permitLastingCredential refuses a Unix login. With an invitation, it would keep its access after
// it has left its group.
func (r Rights) permitLastingCredential(q *musterv1.InviteRequest) *musterv1.Refusal {
	if r.caller.GetUnixLogin() == nil {
		return nil
	}
	return notAllowed("cannot invite %s: a Unix login cannot create invitations or tokens; ask an administrator", q.GetName())
}

// applyInvite creates or renews an identity. A renewed one gets the new grant at once, and keeps
// its token until the new invitation is used.
func (s *State) applyInvite(q *musterv1.InviteRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		hash, out := s.checkInviteFields(q)
		if out != nil {
			return out
		}
		rec := &musterv1.AccessRecord{Name: q.Name, SinceUnixMs: s.entry.wallMs}
		old := s.access.get(q.Name)
		if s.isRenewedBy(old, q) {
			rec = proto.CloneOf(old)
			rec.BarLifted = false
		}
		s.addInviters(rec)
		team := cmp.Or(q.Grant.Team, rec.Grant.GetTeam(), s.entry.rights.Team)
		// Omits UnixUser, Logins: grantUnixUser and grantLogins check and set them.
		grant := &musterv1.Grant{Role: q.Grant.Role, World: q.Grant.World, Team: team}
		if out := cmp.Or(s.checkInviteFits(rec, grant, q), s.checkNewCredential(q.Name, team, hash)); out != nil {
			return out
		}
		if out := s.grantUnixUser(rec, grant, q); out != nil {
			return out
		}
		if out := s.grantLogins(rec, grant, q); out != nil {
			return out
		}

		s.keepBar(barFromDemotion(rec, grant.Role))
		rec.Grant = grant
		if q.TtlNs != 0 {
			rec.UntilNs, rec.UntilUnixMs = s.expiryIn(q.TtlNs)
		}
		s.setInvitedCredential(rec, q, hash)
		if !isSingleHost(rec) {
			rec.Host = ""
		}
		s.makeRoomForIdentity(rec.Name, team)
		s.keepBar(s.barFrom(old))
		s.putAccess(rec)
		s.liftBar(q.Grant.UnixUser)
		if grant.UnixUser == "" { // the members of a group never get a Unix user
			s.updateGroup(rec, q)
		}
		s.dropBrowsersOfEndedLogins()
		s.emitAccess("%s is %s", rec.Name, GrantText(grant))
		return &musterv1.Outcome{Body: &musterv1.Outcome_Invite{Invite: &musterv1.InviteResponse{
			Fingerprint: s.core.Security.GetFingerprint(), Number: s.core.Number,
		}}}
	})
}

// checkInviteFields refuses a malformed request. It returns the hash of the one credential that the
// request brings.
func (s *State) checkInviteFields(q *musterv1.InviteRequest) ([]byte, *musterv1.Outcome) {
	// All hashes together must be as long as one. The hash of a token must be whole or absent, so that
	// two parts do not add up to that length.
	hash, size := slices.Concat(q.InvitationHash, q.TokenHash), sha256.Size
	if q.Certificate != "" {
		hash, size = append(hash, CertificateHash(q.Certificate)...), size+1
	}
	hasOneCredential := len(hash) == size && len(q.TokenHash)%sha256.Size == 0
	isGroupWithoutInvitation := q.Uses > 1 && len(q.InvitationHash) == 0
	switch {
	case !hasOneCredential || len(q.Certificate) > maxText:
		return nil, refuse(musterv1.Reason_REASON_INVALID,
			"give the hash of an invitation, that of a token, or the name of a certificate of at most %d bytes", maxText)
	case q.Uses > maxHosts || isGroupWithoutInvitation:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "uses",
			"%d uses: at most %d, and only of an invitation", q.Uses, maxHosts)
	case q.TtlNs < 0 || q.TtlNs > maxTTL:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "ttl_ns",
			"ttl %v: must be 0 to ten years", nanoseconds(q.TtlNs))
	}
	return hash, cmp.Or(s.checkIdentityName(q.Name), s.checkGrant(q.Grant))
}

// CertificateHash returns the hash by which Identify finds the URI name of a certificate.
func CertificateHash(uri string) []byte {
	sum := sha256.Sum256([]byte(uri))
	return append(sum[:], 0) // longer than any hash that a caller may register for a token
}

// isRenewedBy reports whether a request changes an identity instead of replacing it. A new lifetime
// also renews a host whose date has passed, since that host still has its session. rec may be nil.
func (s *State) isRenewedBy(rec *musterv1.AccessRecord, q *musterv1.InviteRequest) bool {
	if s.isValidIdentity(rec) {
		return true
	}
	if !s.isValidByClusterTime(rec) || q.TtlNs == 0 {
		return false
	}
	return rec.Grant.Role == roleHost && q.Grant.Role == roleHost
}

// addInviters appends the caller's own inviters, and then the caller, to those of rec. A name that
// is listed already moves to the end.
func (s *State) addInviters(rec *musterv1.AccessRecord) {
	inviters := append(slices.Clone(s.entry.rights.record.GetInvitedBy()), s.entry.caller)
	for _, name := range inviters {
		others := slices.DeleteFunc(rec.InvitedBy, func(listed string) bool { return listed == name })
		rec.InvitedBy = append(others, name)
	}
}

// checkInviteFits refuses a request that contradicts the cluster or the identity. rec still has its
// earlier grant, or none if it is new.
func (s *State) checkInviteFits(rec *musterv1.AccessRecord, grant *musterv1.Grant, q *musterv1.InviteRequest) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	exists := rec.Grant != nil
	isGroup, asksForGroup := rec.Invitation.GetUses() > 1, q.Uses > 1
	switch {
	case s.core.Security.GetFingerprint() == "":
		return refuseNoSecret()
	case exists && rec.Grant.Team != grant.Team:
		return refuse(contradicts, "%s is %s, and cannot change its team; revoke it first", rec.Name, GrantText(rec.Grant))
	case isGroup && !asksForGroup && s.follows(groupsAskForUses):
		return refuse(contradicts, "%s is an invitation for several machines; to change it, repeat --uses %d",
			rec.Name, rec.Invitation.Uses)
	case exists && isGroup != asksForGroup:
		return refuse(contradicts, "%s exists, and only a group has --uses above 1; choose another name", rec.Name)
	case len(rec.InvitedBy) >= maxInviters:
		return refuse(contradicts, "%s would depend on %d inviters; ask root to invite it under a new name",
			rec.Name, len(rec.InvitedBy))
	}
	return nil
}

// checkNewCredential refuses a hash that the table has already, and a new name for which it has no
// room. Only an identity with a certificate may get one of its own hashes again.
func (s *State) checkNewCredential(name, team string, hash []byte) *musterv1.Outcome {
	if other := s.access.byHash[string(hash)]; other != nil {
		keepsCertificate := other.Name == name && other.Certificate != ""
		if !keepsCertificate {
			return refuse(musterv1.Reason_REASON_ALREADY_EXISTS, "an identity has or had this credential; use another one")
		}
	}
	if !s.hasRoomForIdentity(name, team, s.identitiesToDrop(name, team)) {
		return refuse(musterv1.Reason_REASON_FULL,
			"there are %d identities; revoke some, or use the name of a revoked one", s.access.byName.Len())
	}
	return nil
}

// hasRoomForIdentity reports whether a name fits in the table and in the share of its team, once
// some records are dropped.
func (s *State) hasRoomForIdentity(name, team string, dropped []*musterv1.AccessRecord) bool {
	if s.access.get(name) != nil { // the name needs no more room
		return true
	}
	total, ofTeam := s.access.byName.Len()-len(dropped), s.access.recordsOfTeam[team]
	for _, rec := range dropped {
		if rec.Grant.Team == team {
			ofTeam--
		}
	}
	exceedsShare := team != "" && !WithinShare(ofTeam+1, total+1, maxIdentities)
	return total < maxIdentities && !exceedsShare
}

// identitiesToDrop returns the ended identities, if a name lacks room. It returns all of them, so
// that the search is rare. A revoked identity keeps its retention, since an operator may still want
// to revoke those that it has invited.
func (s *State) identitiesToDrop(name, team string) []*musterv1.AccessRecord {
	if !s.follows(endedIdentitiesGiveWay) || s.hasRoomForIdentity(name, team, nil) {
		return nil
	}
	return slices.DeleteFunc(s.access.byName.Values(), func(rec *musterv1.AccessRecord) bool {
		isRetained := rec.RevokedBy != "" && s.core.ClockNs <= rec.UntilNs+revokedRetention
		return isRetained || s.isValidByClusterTime(rec)
	})
}

// makeRoomForIdentity frees the room on which checkNewCredential has counted.
func (s *State) makeRoomForIdentity(name, team string) {
	for _, rec := range s.identitiesToDrop(name, team) {
		s.forgetIdentity(rec)
	}
}

// setInvitedCredential puts the credential of a request into rec. An invitation replaces only the
// earlier invitation. A token or a certificate replaces all credentials.
func (s *State) setInvitedCredential(rec *musterv1.AccessRecord, q *musterv1.InviteRequest, hash []byte) {
	credential := &musterv1.Credential{Hash: hash, Serial: s.core.Number}
	if len(q.InvitationHash) > 0 {
		rec.Invitation = &musterv1.Invitation{Credential: credential, Uses: max(q.Uses, 1)}
		rec.Invitation.UntilNs, rec.Invitation.UntilUnixMs = s.expiryIn(day)
	} else {
		rec.Credential, rec.Invitation = credential, nil
		rec.Certificate = q.Certificate
		rec.Lasting = q.Certificate == ""
	}
	// An earlier token keeps the fingerprint of the secret for which it was made.
	keepsEarlierCredential := rec.Credential != nil && rec.Invitation != nil
	if !keepsEarlierCredential {
		rec.Fingerprint = s.core.Security.GetFingerprint()
	}
}

// updateGroup gives the grant and the lifetime of a group to the members that the request renews.
// Members of another team remain from an earlier group of that name, and do not change.
func (s *State) updateGroup(group *musterv1.AccessRecord, q *musterv1.InviteRequest) {
	var members []*musterv1.AccessRecord
	prefix := group.Name + "/"
	s.access.byName.Ascend(prefix, func(name string, rec *musterv1.AccessRecord) bool {
		if !strings.HasPrefix(name, prefix) {
			return false
		}
		hasOtherLifetime := rec.UntilNs != group.UntilNs || rec.UntilUnixMs != group.UntilUnixMs
		differs := hasOtherLifetime || !proto.Equal(rec.Grant, group.Grant)
		if differs && s.isRenewedBy(rec, q) && rec.Grant.Team == group.Grant.Team {
			members = append(members, rec)
		}
		return true
	})
	for _, rec := range members {
		s.updateAccess(rec, func(rec *musterv1.AccessRecord) {
			rec.Grant = group.Grant
			rec.UntilNs, rec.UntilUnixMs = group.UntilNs, group.UntilUnixMs
		})
	}
}

// groupOf returns the name under which an identity was invited: that of its group, or its own.
func groupOf(identity string) string {
	group, _, _ := strings.Cut(identity, "/")
	return group
}

// emitAccess emits an event about identities or the cluster's secret.
func (s *State) emitAccess(format string, args ...any) {
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_ACCESS, Text: fmt.Sprintf(format, args...)})
}

// Valid names and grants.

const (
	maxAccessName  = 63
	maxMailAddress = 128
)

// checkIdentityName is checkAccessName, but also accepts a mail address. Events name callers with
// the cluster's secret as USER@MACHINE, so no address may begin with "root@".
func (s *State) checkIdentityName(name string) *musterv1.Outcome {
	local, domain, isMail := strings.Cut(name, "@")
	if !isMail || !s.follows(namesMayBeMail) {
		return checkAccessName("name", name)
	}
	isAddress := len(name) <= maxMailAddress && consistsOf(local, "._-+") && consistsOf(domain, ".-")
	if !isAddress || local == rootOwner {
		return refuseField(musterv1.Reason_REASON_INVALID, "name",
			"mail address %+.80q: use at most %d letters, digits, '.', '_', '-' or '+' around one '@', and not %q before it",
			name, maxMailAddress, rootOwner)
	}
	return nil
}

// checkAccessName refuses a text that cannot name an identity, a team or a member of a group.
func checkAccessName(field, name string) *musterv1.Outcome {
	if len(name) > maxAccessName || !consistsOf(name, "._-") || name == rootOwner {
		return refuseField(musterv1.Reason_REASON_INVALID, field,
			"%s %+.80q: use 1 to %d letters, digits, '.', '_' or '-', and not %q", field, name, maxAccessName, rootOwner)
	}
	return nil
}

// consistsOf reports whether a text is not empty, and has only ASCII letters, digits and the
// characters in others.
func consistsOf(text, others string) bool {
	isForbidden := func(r rune) bool {
		isLower, isUpper, isDigit := 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9'
		return !isLower && !isUpper && !isDigit && !strings.ContainsRune(others, r)
	}
	return text != "" && !strings.ContainsFunc(text, isForbidden)
}

// checkGrant refuses a grant that no identity can have. g may be nil.
func (s *State) checkGrant(g *musterv1.Grant) *musterv1.Outcome {
	role, world := g.GetRole(), g.GetWorld()
	isKnown := role >= roleOperator && role <= roleProc
	knownRoles := "operator, reader, host or proc"
	if s.follows(usersOwnWorlds) {
		isKnown = isKnown || role == roleUser
		knownRoles = "operator, user, reader, host or proc"
	}
	hasWorldWithoutProc := world != "" && role != roleProc
	if !isKnown || len(world) > MaxName || hasWorldWithoutProc {
		return refuseField(musterv1.Reason_REASON_INVALID, "grant",
			"give the role %s, and a world only with proc", knownRoles)
	}
	if out := s.checkUnixUser(g); out != nil {
		return out
	}
	if g.Team == "" {
		return nil
	}
	return checkAccessName("team", g.Team)
}

// Unix users.

const maxUnixUser = 64

// mayHaveUnixUser reports whether a role creates worlds, whose programs a Unix user could run.
func mayHaveUnixUser(role musterv1.Grant_Role) bool { return role == roleUser || role == roleOperator }

// permitUnixUser refuses an invitation by which the operator of a team could get a Unix user. It
// may neither set one, nor invite an identity again that has one.
func (s *State) permitUnixUser(r Rights, q *musterv1.InviteRequest) *musterv1.Refusal {
	isOperatorOfTeam := r.hasRole(roleOperator) && !r.IsAdmin()
	if !isOperatorOfTeam || !s.follows(grantsHaveUnixUsers) {
		return nil
	}
	if q.GetGrant().GetUnixUser() != "" {
		return r.refuseAction("set a Unix user", roleOperator)
	}
	if rec := s.access.get(q.GetName()); s.isValidIdentity(rec) && rec.Grant.UnixUser != "" {
		return r.refuseAction("invite "+rec.Name+" again, who has a Unix user", roleOperator)
	}
	return nil
}

// checkUnixUser refuses a Unix user that a grant cannot have.
func (s *State) checkUnixUser(g *musterv1.Grant) *musterv1.Outcome {
	const field = "grant.unix_user"
	switch {
	case g.UnixUser == "" || !s.follows(grantsHaveUnixUsers):
		return nil
	case !mayHaveUnixUser(g.Role):
		return refuseField(musterv1.Reason_REASON_INVALID, field,
			"a %s creates no worlds, so it needs no Unix user", RoleName(g.Role))
	case !IsUnixUser(g.UnixUser) || g.UnixUser == "root":
		return refuseField(musterv1.Reason_REASON_INVALID, field,
			"Unix user %+.80q: give a name of 1 to %d letters, digits, '.', '_', '-' or '@', and neither a number nor root",
			g.UnixUser, maxUnixUser)
	}
	return nil
}

// IsUnixUser reports whether a text can name a Unix user. Tools would take a number for a user id,
// and a leading '-' for an option.
func IsUnixUser(name string) bool {
	if len(name) > maxUnixUser || !consistsOf(name, "._-@") {
		return false
	}
	isNumber := strings.Trim(name, "0123456789") == ""
	return !isNumber && name[0] != '-'
}

// grantUnixUser sets the Unix user in the new grant of rec, which has none yet. A user or an
// operator keeps its earlier Unix user unless the request changes or removes it. A new Unix user
// ends the present token, since any operator of the team may have taken that token. Each change
// ends the Unix logins of the earlier Unix user.
func (s *State) grantUnixUser(rec *musterv1.AccessRecord, grant *musterv1.Grant, q *musterv1.InviteRequest) *musterv1.Outcome {
	earlier, requested := rec.Grant.GetUnixUser(), q.Grant.UnixUser
	switch {
	case !s.follows(grantsHaveUnixUsers):
		return nil
	case requested != "" && q.NoUnixUser:
		return refuseField(musterv1.Reason_REASON_INVALID, "no_unix_user", "set a Unix user or remove it, but not both")
	case requested != "" && q.Uses > 1:
		return refuseField(musterv1.Reason_REASON_INVALID, "uses",
			"a group cannot have a Unix user; invite each person by name")
	case q.NoUnixUser || !mayHaveUnixUser(grant.Role):
		rec.LoginSerial = 0
		return nil
	}
	grant.UnixUser = cmp.Or(requested, earlier)
	if grant.UnixUser != earlier {
		rec.Credential, rec.Certificate, rec.Lasting = nil, "", false
		rec.LoginSerial = 0
	}
	return nil
}

// The use of an invitation.

// permitTake refuses an invitation that is used up or too old. Servers authorize a request before
// they propose it, so such an invitation cannot even write to the log.
func (s *State) permitTake(r Rights, q *musterv1.TakeRequest) *musterv1.Refusal {
	if !r.isKind(musterv1.Caller_KIND_INVITATION) {
		return notAllowed("cannot log in: the call shows no invitation")
	}
	name, isRetry := s.invitee(r.record, q)
	if isRetry {
		return nil
	}
	invitation := r.record.Invitation
	isUsedUp := invitation.Used >= invitation.Uses
	present := s.access.get(name)
	var why string
	switch {
	case isUsedUp && invitation.Uses == 1:
		why = invitation.FirstUser + " has already used it; if that was not you, ask an operator to revoke " + name
	case isUsedUp:
		why = fmt.Sprintf("%s and %s have used it; ask for a new one",
			invitation.FirstUser, plural(invitation.Used-1, "other"))
	case s.timeLeft(invitation) < 0:
		why = "it is older than a day; ask for a new one"
	case present != r.record && s.isValidIdentity(present): // a member of the group has this name
		why = name + " has already used it; give this machine another name, or ask an operator to revoke that one"
	case present.GetRevoked() > invitation.Credential.Serial:
		why = name + " was revoked since; ask for a new one"
	default:
		return nil
	}
	return notAllowed("cannot use invitation %s: %s", r.record.Name, why)
}

// invitee returns the name that the user of an invitation gets. isRetry reports whether that
// identity has the token of the request already.
func (s *State) invitee(invited *musterv1.AccessRecord, q *musterv1.TakeRequest) (name string, isRetry bool) {
	name = invited.Name
	if invited.Invitation.Uses > 1 {
		name += "/" + q.GetMachine()
	}
	rec := s.access.get(name)
	return name, s.isValidIdentity(rec) && rec.Credential != nil && bytes.Equal(rec.Credential.Hash, q.GetTokenHash())
}

// applyTake registers the token of an invited caller. The same hash gets the same answer again.
func (s *State) applyTake(q *musterv1.TakeRequest) *musterv1.Outcome {
	s.draw()
	invited := s.entry.rights.record
	name, isRetry := s.invitee(invited, q)
	if len(q.TokenHash) != sha256.Size {
		return refuseField(musterv1.Reason_REASON_INVALID, "token_hash",
			"%d bytes: must be %d", len(q.TokenHash), sha256.Size)
	}
	if !isRetry {
		out := cmp.Or(checkAccessName("machine", q.Machine), s.checkNewCredential(name, invited.Grant.Team, q.TokenHash))
		if out != nil {
			return out
		}
		s.makeRoomForIdentity(name, invited.Grant.Team)
		s.useInvitation(invited, name, q)
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Take{Take: &musterv1.TakeResponse{
		Name: name, Grant: invited.Grant, Fingerprint: s.core.Security.GetFingerprint(), Number: s.core.Number,
	}}}
}

// useInvitation counts a use of an invitation, and stores the new token under a name.
func (s *State) useInvitation(invited *musterv1.AccessRecord, name string, q *musterv1.TakeRequest) {
	user := q.Machine + " at " + clipTo(s.entry.rights.caller.Address, MaxName)
	s.updateAccess(invited, func(rec *musterv1.AccessRecord) {
		rec.Invitation.Used++
		rec.Invitation.FirstUser = cmp.Or(rec.Invitation.FirstUser, user)
	})
	s.updateAccess(s.access.get(invited.Name), func(rec *musterv1.AccessRecord) {
		if name != invited.Name {
			// Under another name, the copy is stored beside the record of the group, as a new member.
			rec.Name = name
			rec.Invitation = nil
			rec.SinceUnixMs = s.entry.wallMs
			rec.InvitedBy = append(rec.InvitedBy, invited.Name)
		}
		rec.Credential = &musterv1.Credential{Hash: q.TokenHash, Serial: s.core.Number}
		rec.Fingerprint = s.core.Security.GetFingerprint()
		rec.Certificate, rec.Lasting, rec.Host = "", false, ""
	})
	s.emitAccess("%s has logged in from %s", name, user)
}

// bindHost binds the identity of a single host to the name under which it has joined. An identity
// that had the name before has expired, or else permitHost would have refused the join.
func (s *State) bindHost(name string) {
	r := s.entry.rights
	if !r.Single || r.record.Host == name {
		return
	}
	if expired := s.access.byHost[name]; expired != nil {
		s.updateAccess(expired, func(rec *musterv1.AccessRecord) { rec.Host = "" })
	}
	s.updateAccess(r.record, func(rec *musterv1.AccessRecord) { rec.Host = name })
}

// Revocations and restores.

const (
	// revokedRetention is how long a revoked caller learns why it is refused.
	revokedRetention = 30 * day
	// maxNotes bounds the notes in the answer to a revocation.
	maxNotes = 20
)

// applyRevoke ends the identities that the request names and the caller covers, and removes their
// hosts. It also forgets all identities that ended long ago.
func (s *State) applyRevoke(q *musterv1.RevokeRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if s.access.get(q.Name) == nil {
			return refuseNoIdentity(q.Name)
		}
		var names []string
		revoked := map[ownerInTeam]bool{}
		for _, rec := range s.access.byName.Values() {
			switch {
			case isNamedInRevocation(rec, q) && rec.RevokedBy == "" && s.entry.rights.covers(rec.Grant.Team):
				names = append(names, rec.Name)
				s.revokeIdentity(rec)
				revoked[ownerInTeam{rec.Name, rec.Grant.Team}] = true
			case !s.isValidIdentity(rec) && rec.UntilNs+revokedRetention < s.core.ClockNs:
				s.forgetIdentity(rec)
			}
		}
		if len(names) > 0 {
			s.emitAccess("revoked: %s", strings.Join(names, ", "))
		}
		notes := append(s.warnOfOpenInvitation(q.Name), s.holdJobsOf(revoked)...)
		lostHostNotes := s.removeRevokedHosts()
		notes = append(notes, lostHostNotes...)
		return &musterv1.Outcome{Body: &musterv1.Outcome_Revoke{Revoke: &musterv1.RevokeResponse{
			Revoked: uint32(len(names)), Notes: notes[:min(len(notes), maxNotes)], Number: s.core.Number,
		}}}
	})
}

func refuseNoIdentity(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "name",
		"there is no identity %+.80q: `muster access list` lists them", name)
}

// isNamedInRevocation reports whether a request names an identity or its group. With AllBelow, the
// name of any of its inviters counts too.
func isNamedInRevocation(rec *musterv1.AccessRecord, q *musterv1.RevokeRequest) bool {
	if rec.Name == q.Name || strings.HasPrefix(rec.Name, q.Name+"/") {
		return true
	}
	return q.AllBelow && slices.Contains(rec.InvitedBy, q.Name)
}

// revokeIdentity ends an identity, and frees the name of its host. The hash of a token stays, so
// that its caller learns why it is refused.
func (s *State) revokeIdentity(rec *musterv1.AccessRecord) {
	s.entry.effects.Revoked = true
	s.updateAccess(rec, func(rec *musterv1.AccessRecord) {
		rec.RevokedBy = cmp.Or(s.entry.caller, rootOwner)
		rec.Revoked = s.core.Number
		rec.UntilNs = s.core.ClockNs
		rec.Host = ""
		rec.BarLifted = false
		if rec.Certificate != "" {
			rec.Credential = nil // another identity may get the certificate
		}
	})
}

// warnOfOpenInvitation warns that a revoked member of a group could return under another name.
func (s *State) warnOfOpenInvitation(name string) []string {
	group := groupOf(name)
	rec := s.access.get(group)
	if !s.isValidIdentity(rec) {
		return nil
	}
	if i := rec.Invitation; i.GetUsed() >= i.GetUses() || s.timeLeft(i) < 0 {
		return nil
	}
	return []string{fmt.Sprintf(
		"Invitation %s can still be used. If that machine has it, replace it with 'muster access add %[1]s --role %s --uses N'.",
		group, RoleName(rec.Grant.Role))}
}

// removeRevokedHosts removes the hosts of revoked identities. It returns a note with the new status
// of each world that had a place on them.
func (s *State) removeRevokedHosts() (notes []string) {
	worlds := map[string]*world{}
	for _, h := range sorted(s.pool.hosts) {
		if by := s.access.get(h.rec.Owner).GetRevokedBy(); by != "" {
			for _, p := range h.places {
				worlds[p.World] = s.worlds[p.World]
			}
			s.giveUpRunsOn(h)
			s.removeHost(h, "was revoked by "+by)
		}
	}
	s.settle()
	for name, w := range sorted(worlds) {
		status := StatusName(w.rec.Condition.Status)
		notes = append(notes, fmt.Sprintf("World %s has lost a host, and is %s now.", name, status))
	}
	return notes
}

// restoreAccess adds the identities of a file to a cluster that is being rebuilt, and returns the
// names of the valid ones. It skips those that collide with a present identity. Their cluster times
// move to this cluster's clock, but their dates stay. Invitations expire.
func (s *State) restoreAccess(file *State) (names []string) {
	if s.follows(CredentialsExpireByDate) && !file.follows(CredentialsExpireByDate) {
		file.dateCredentials(file.core.WallMs)
	}
	s.restoreLogins(file)
	shiftNs := s.core.ClockNs - file.core.ClockNs
	for _, rec := range file.access.byName.Values() {
		if s.access.collides(rec) || s.access.byName.Len() >= maxIdentities {
			continue
		}
		if rec.UntilNs != 0 {
			rec.UntilNs = cmp.Or(max(rec.UntilNs+shiftNs, -maxClock), -1) // 0 would mean never
		}
		if rec.Invitation != nil { // it may have been used after the file was saved
			rec.Invitation.UntilNs = -1
		}
		s.putAccess(rec)
		if s.isValidIdentity(rec) {
			names = append(names, rec.Name)
		}
	}
	return names
}
