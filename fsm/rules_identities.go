package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxIdentities has room for an identity for each host, and as many others.
	maxIdentities = 2 * maxHosts
	maxAccessName = 63
	maxInviters   = 32
	maxNotes      = 20
	maxTTL        = 10 * year
	// revokedRetention is how long a revoked caller learns why it is refused.
	revokedRetention = 30 * day
)

func (s *State) emitAccess(format string, args ...any) {
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_ACCESS, Text: fmt.Sprintf(format, args...)})
}

// CertificateHash returns the hash by which Identify finds the URI name of a certificate.
func CertificateHash(uri string) []byte {
	sum := sha256.Sum256([]byte(uri))
	return append(sum[:], 0) // longer than any hash that a caller may register for a token
}

// checkAccessName refuses what cannot name an identity, a team or a member of a group.
func checkAccessName(field, name string) *musterv1.Outcome {
	other := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("._-", r)
	}
	if name == "" || len(name) > maxAccessName || strings.ContainsFunc(name, other) || name == rootOwner {
		return refuseField(musterv1.Reason_REASON_INVALID, field, "%s %+.80q: use 1 to %d letters, digits, '.', '_' or '-', and not %q", field, name, maxAccessName, rootOwner)
	}
	return nil
}

func (s *State) checkGrant(g *musterv1.Grant) *musterv1.Outcome {
	role, roles := g.GetRole(), "operator, reader, host or proc"
	isKnown := role >= roleOperator && role <= roleProc
	if s.follows(usersOwnWorlds) {
		isKnown, roles = isKnown || role == roleUser, "operator, user, reader, host or proc"
	}
	if !isKnown || len(g.World) > MaxName || g.World != "" && role != roleProc {
		return refuseField(musterv1.Reason_REASON_INVALID, "grant", "give the role %s, and a world only with proc", roles)
	}
	if out := s.checkUnixUser(g); out != nil {
		return out
	}
	if g.Team == "" {
		return nil
	}
	return checkAccessName("team", g.Team)
}

// credentialOf returns the hash of the one credential that a request brings.
func (s *State) credentialOf(q *musterv1.InviteRequest) ([]byte, *musterv1.Outcome) {
	hash, size := slices.Concat(q.InvitationHash, q.TokenHash), sha256.Size
	if q.Certificate != "" {
		hash, size = append(hash, CertificateHash(q.Certificate)...), size+1
	}
	switch {
	case len(hash) != size || len(q.TokenHash)%sha256.Size != 0 || len(q.Certificate) > maxText:
		return nil, refuse(musterv1.Reason_REASON_INVALID, "give the hash of an invitation, that of a token, or the name of a certificate of at most %d bytes", maxText)
	case q.Uses > maxHosts || q.Uses > 1 && len(q.InvitationHash) == 0:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "uses", "%d uses: at most %d, and only of an invitation", q.Uses, maxHosts)
	case q.TtlNs < 0 || q.TtlNs > maxTTL:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "ttl_ns", "ttl %v: must be 0 to ten years", nanoseconds(q.TtlNs))
	}
	return hash, cmp.Or(s.checkIdentityName(q.Name), s.checkGrant(q.Grant))
}

// applyInvite creates an identity. One that exists gets the new grant at once, and keeps its token
// until the new invitation is used.
func (s *State) applyInvite(q *musterv1.InviteRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		hash, out := s.credentialOf(q)
		if out != nil {
			return out
		}
		rec := &musterv1.AccessRecord{Name: q.Name, SinceUnixMs: s.entry.wallMs}
		if old := s.access.get(q.Name); s.isRenewedBy(old, q) {
			rec = proto.CloneOf(old)
		}
		grant := &musterv1.Grant{Role: q.Grant.Role, World: q.Grant.World, Team: cmp.Or(q.Grant.Team, rec.Grant.GetTeam(), s.entry.rights.Team)}
		for _, name := range append(slices.Clone(s.entry.rights.record.GetInvitedBy()), s.entry.caller) {
			rec.InvitedBy = append(slices.DeleteFunc(rec.InvitedBy, func(n string) bool { return n == name }), name)
		}
		if out := cmp.Or(s.checkInvite(rec, grant, q), s.checkNewCredential(q.Name, grant.Team, hash)); out != nil {
			return out
		}
		if out := s.grantUnixUser(rec, grant, q); out != nil {
			return out
		}
		if rec.Grant = grant; q.TtlNs != 0 {
			rec.UntilNs, rec.UntilUnixMs = s.expiryIn(q.TtlNs)
		}
		credential := &musterv1.Credential{Hash: hash, Serial: s.core.Number}
		if len(q.InvitationHash) > 0 {
			rec.Invitation = &musterv1.Invitation{Credential: credential, Uses: max(q.Uses, 1)}
			rec.Invitation.UntilNs, rec.Invitation.UntilUnixMs = s.expiryIn(day)
		} else {
			rec.Credential, rec.Invitation, rec.Certificate, rec.Lasting = credential, nil, q.Certificate, q.Certificate == ""
		}
		if rec.Credential == nil || rec.Invitation == nil {
			rec.Fingerprint = s.core.Security.GetFingerprint()
		}
		if !isSingleHost(rec) {
			rec.Host = ""
		}
		s.putAccess(rec)
		if grant.UnixUser == "" {
			s.updateGroup(rec, q)
		}
		s.emitAccess("%s is %s", rec.Name, GrantText(grant))
		return &musterv1.Outcome{Body: &musterv1.Outcome_Invite{Invite: &musterv1.InviteResponse{
			Fingerprint: s.core.Security.GetFingerprint(), Number: s.core.Number,
		}}}
	})
}

// isRenewedBy reports whether a request changes an identity, which may be nil, instead of replacing
// it. A new lifetime also saves a host that has expired by the calendar and still has its session.
func (s *State) isRenewedBy(rec *musterv1.AccessRecord, q *musterv1.InviteRequest) bool {
	return s.isValid(rec) || s.lasts(rec) && q.TtlNs != 0 && rec.Grant.Role == roleHost && q.Grant.Role == roleHost
}

// updateGroup gives the members of a group its grant and its lifetime.
func (s *State) updateGroup(group *musterv1.AccessRecord, q *musterv1.InviteRequest) {
	var members []*musterv1.AccessRecord
	s.access.byName.Ascend(group.Name+"/", func(name string, rec *musterv1.AccessRecord) bool {
		belongs := strings.HasPrefix(name, group.Name+"/")
		differs := rec.UntilNs != group.UntilNs || rec.UntilUnixMs != group.UntilUnixMs || !proto.Equal(rec.Grant, group.Grant)
		if belongs && differs && s.isRenewedBy(rec, q) && rec.Grant.Team == group.Grant.Team {
			members = append(members, rec)
		}
		return belongs
	})
	for _, rec := range members {
		s.updateAccess(rec, func(rec *musterv1.AccessRecord) {
			rec.Grant, rec.UntilNs, rec.UntilUnixMs = group.Grant, group.UntilNs, group.UntilUnixMs
		})
	}
}

// checkInvite refuses a request that does not fit the cluster, or the record, which has no grant if
// it is new.
func (s *State) checkInvite(rec *musterv1.AccessRecord, grant *musterv1.Grant, q *musterv1.InviteRequest) *musterv1.Outcome {
	switch {
	case s.core.Security.GetFingerprint() == "":
		return refuseNoSecret()
	case rec.Grant != nil && rec.Grant.Team != grant.Team:
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "%s is %s, and cannot change its team; revoke it first", rec.Name, GrantText(rec.Grant))
	case rec.Grant != nil && (rec.Invitation.GetUses() > 1) != (q.Uses > 1):
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "%s exists, and only a group has --uses above 1; choose another name", rec.Name)
	case len(rec.InvitedBy) >= maxInviters:
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "%s would depend on %d inviters; ask root to invite it under a new name", rec.Name, len(rec.InvitedBy))
	}
	return nil
}

// checkNewCredential refuses a hash that the table has, and a name for which it has no room. Only a
// certificate may be given to its name again.
func (s *State) checkNewCredential(name, team string, hash []byte) *musterv1.Outcome {
	if other := s.access.byHash[string(hash)]; other != nil && (other.Name != name || other.Certificate == "") {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS, "an identity has or had this credential; use another one")
	}
	total := s.access.byName.Len()
	if s.access.get(name) == nil && (total >= maxIdentities || team != "" && !WithinShare(s.access.held[team]+1, total+1, maxIdentities)) {
		return refuse(musterv1.Reason_REASON_FULL, "there are %d identities; revoke some, or use the name of a revoked one", total)
	}
	return nil
}

// applyTake registers the token of an invited caller. The same hash gets the same answer again.
func (s *State) applyTake(q *musterv1.TakeRequest) *musterv1.Outcome {
	s.draw()
	invited := s.entry.rights.record
	name, repeats := s.invitee(invited, q)
	if len(q.TokenHash) != sha256.Size {
		return refuseField(musterv1.Reason_REASON_INVALID, "token_hash", "%d bytes: must be %d", len(q.TokenHash), sha256.Size)
	}
	if !repeats {
		if out := cmp.Or(checkAccessName("machine", q.Machine), s.checkNewCredential(name, invited.Grant.Team, q.TokenHash)); out != nil {
			return out
		}
		user := q.Machine + " at " + clipTo(s.entry.rights.caller.Address, MaxName)
		s.updateAccess(invited, func(rec *musterv1.AccessRecord) {
			rec.Invitation.Used++
			rec.Invitation.FirstUser = cmp.Or(rec.Invitation.FirstUser, user)
		})
		s.updateAccess(s.access.get(invited.Name), func(rec *musterv1.AccessRecord) {
			if name != invited.Name {
				rec.Name, rec.Invitation, rec.SinceUnixMs, rec.InvitedBy = name, nil, s.entry.wallMs, append(rec.InvitedBy, invited.Name)
			}
			rec.Credential = &musterv1.Credential{Hash: q.TokenHash, Serial: s.core.Number}
			rec.Fingerprint, rec.Certificate, rec.Lasting, rec.Host = s.core.Security.GetFingerprint(), "", false, ""
		})
		s.emitAccess("%s has logged in from %s", name, user)
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Take{Take: &musterv1.TakeResponse{
		Name: name, Grant: invited.Grant, Fingerprint: s.core.Security.GetFingerprint(), Number: s.core.Number,
	}}}
}

// invitee returns the name that the user of an invitation gets, and whether it has that with this
// token already.
func (s *State) invitee(invited *musterv1.AccessRecord, q *musterv1.TakeRequest) (name string, repeats bool) {
	if name = invited.Name; invited.Invitation.Uses > 1 {
		name += "/" + q.GetMachine()
	}
	rec := s.access.get(name)
	return name, s.isValid(rec) && rec.Credential != nil && bytes.Equal(rec.Credential.Hash, q.GetTokenHash())
}

// permitTake refuses another use of an invitation, so that a used one cannot even write to the log.
func (s *State) permitTake(r Rights, q *musterv1.TakeRequest) *musterv1.Refusal {
	if !r.is(musterv1.Caller_KIND_INVITATION) {
		return notAllowed("cannot log in: the call shows no invitation")
	}
	name, repeats := s.invitee(r.record, q)
	i, present, why := r.record.Invitation, s.access.get(name), ""
	switch {
	case repeats:
		return nil
	case i.Used >= i.Uses && i.Uses == 1:
		why = i.FirstUser + " has already used it; if that was not you, ask an operator to revoke " + name
	case i.Used >= i.Uses:
		why = fmt.Sprintf("%s and %s have used it; ask for a new one", i.FirstUser, plural(i.Used-1, "other"))
	case s.timeLeft(i) < 0:
		why = "it is older than a day; ask for a new one"
	case present != r.record && s.isValid(present):
		why = name + " has already used it; give this machine another name, or ask an operator to revoke that one"
	case present.GetRevoked() > i.Credential.Serial:
		why = name + " was revoked since; ask for a new one"
	default:
		return nil
	}
	return notAllowed("cannot use invitation %s: %s", r.record.Name, why)
}

// bindHost notes the name under which the identity of a single host has joined.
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

func refuseNoIdentity(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "name", "there is no identity %+.80q: `muster access list` lists them", name)
}

// applyRevoke ends identities and removes their hosts. It also forgets those that ended long ago.
func (s *State) applyRevoke(q *musterv1.RevokeRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if s.access.get(q.Name) == nil {
			return refuseNoIdentity(q.Name)
		}
		var names []string
		for _, rec := range s.access.byName.Values() {
			meant := rec.Name == q.Name || strings.HasPrefix(rec.Name, q.Name+"/") || q.AllBelow && slices.Contains(rec.InvitedBy, q.Name)
			switch {
			case meant && rec.RevokedBy == "" && s.entry.rights.covers(rec.Grant.Team):
				names = append(names, rec.Name)
				s.updateAccess(rec, func(rec *musterv1.AccessRecord) {
					rec.RevokedBy, rec.Revoked, rec.UntilNs, rec.Host = cmp.Or(s.entry.caller, rootOwner), s.core.Number, s.core.ClockNs, ""
					if rec.Certificate != "" {
						rec.Credential = nil // another identity may get it
					}
				})
			case !s.isValid(rec) && rec.UntilNs+revokedRetention < s.core.ClockNs:
				s.access.remove(rec.Name)
				s.entry.digest.dropped("access", rec)
			}
		}
		if len(names) > 0 {
			s.emitAccess("revoked: %s", strings.Join(names, ", "))
		}
		notes := append(s.noteOpenInvitation(q.Name), s.removeRevokedHosts()...)
		return &musterv1.Outcome{Body: &musterv1.Outcome_Revoke{Revoke: &musterv1.RevokeResponse{
			Revoked: uint32(len(names)), Notes: notes[:min(len(notes), maxNotes)], Number: s.core.Number,
		}}}
	})
}

// noteOpenInvitation warns that a revoked member of a group could return under another name.
func (s *State) noteOpenInvitation(name string) []string {
	group := groupOf(name)
	if rec := s.access.get(group); s.isValid(rec) && rec.Invitation.GetUsed() < rec.Invitation.GetUses() && s.timeLeft(rec.Invitation) >= 0 {
		return []string{fmt.Sprintf("Invitation %s can still be used. If that machine has it, replace it with 'muster access add %[1]s --role %s --uses N'.",
			group, RoleName(rec.Grant.Role))}
	}
	return nil
}

// removeRevokedHosts removes the hosts of revoked identities, and describes what follows for their
// worlds.
func (s *State) removeRevokedHosts() (notes []string) {
	worlds := map[string]*world{}
	for _, h := range sorted(s.pool.hosts) {
		if by := s.access.get(h.rec.Owner).GetRevokedBy(); by != "" {
			for _, p := range h.places {
				worlds[p.World] = s.worlds[p.World]
			}
			s.removeHost(h, "was revoked by "+by)
		}
	}
	s.settle()
	for name, w := range sorted(worlds) {
		notes = append(notes, fmt.Sprintf("World %s has lost a host, and is %s now.", name, StatusName(w.rec.Condition.Status)))
	}
	return notes
}

// checkAccessRecord checks a record without regard to the others.
func (s *State) checkAccessRecord(rec *musterv1.AccessRecord) error {
	i := rec.Invitation
	if rec.Name == "" || rec.Name == rootOwner || s.checkGrant(rec.Grant) != nil || !fits(rec, maxText+(maxInviters+8)*MaxName) ||
		!s.areDrawn(rec.Credential.GetSerial(), i.GetCredential().GetSerial(), rec.Revoked) || i != nil && i.Credential == nil ||
		rec.UntilNs < -maxClock || rec.UntilNs > s.core.ClockNs+maxTTL || !s.isDeadline(i.GetUntilNs()) ||
		slices.ContainsFunc(hashesOf(rec), func(h string) bool { return len(h) < sha256.Size }) {
		return fmt.Errorf("identity %+.80q: %w", rec.Name, errBounds)
	}
	return nil
}

// restoreAccess adds the identities of a file to a cluster that is being rebuilt, and returns the
// valid ones. Their cluster times move to this clock, but their dates stay. Invitations expire.
func (s *State) restoreAccess(file *State) (names []string) {
	if s.follows(CredentialsExpireByDate) && !file.follows(CredentialsExpireByDate) {
		file.dateCredentials(file.core.WallMs)
	}
	shiftNs := s.core.ClockNs - file.core.ClockNs
	for _, rec := range file.access.byName.Values() {
		if s.access.collides(rec) || s.access.byName.Len() >= maxIdentities {
			continue
		}
		if rec.UntilNs != 0 {
			rec.UntilNs = cmp.Or(max(rec.UntilNs+shiftNs, -maxClock), -1)
		}
		if rec.Invitation != nil { // it may have been used after the file was saved
			rec.Invitation.UntilNs = -1
		}
		if s.putAccess(rec); s.isValid(rec) {
			names = append(names, rec.Name)
		}
	}
	return names
}

// Only an administrator decides who gets a Unix user, and who holds the token of such an identity.

const (
	maxUnixUser    = 64
	maxMailAddress = 128
)

// consistsOf reports whether a text is not empty, and has only letters, digits and some others.
func consistsOf(text, others string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(others, r)
	})
}

// checkIdentityName is checkAccessName, but also accepts a mail address. Events name callers with
// the cluster's secret as USER@MACHINE, so no address begins with root.
func (s *State) checkIdentityName(name string) *musterv1.Outcome {
	local, domain, isMail := strings.Cut(name, "@")
	if !isMail || !s.follows(namesMayBeMail) {
		return checkAccessName("name", name)
	}
	if len(name) > maxMailAddress || !consistsOf(local, "._-+") || !consistsOf(domain, ".-") || local == rootOwner {
		return refuseField(musterv1.Reason_REASON_INVALID, "name",
			"mail address %+.80q: use at most %d letters, digits, '.', '_', '-' or '+' around one '@', and not %q before it",
			name, maxMailAddress, rootOwner)
	}
	return nil
}

// IsUnixUser reports whether a text can name a Unix user. Tools would take a number for a user id,
// and a leading '-' for an option.
func IsUnixUser(name string) bool {
	return len(name) <= maxUnixUser && consistsOf(name, "._-@") && name[0] != '-' && strings.Trim(name, "0123456789") != ""
}

// checkUnixUser refuses a Unix user that a grant cannot have.
func (s *State) checkUnixUser(g *musterv1.Grant) *musterv1.Outcome {
	const field = "grant.unix_user"
	switch {
	case g.UnixUser == "" || !s.follows(grantsHaveUnixUsers):
	case g.Role != roleUser && g.Role != roleOperator:
		return refuseField(musterv1.Reason_REASON_INVALID, field, "a %s creates no worlds, so it needs no Unix user", RoleName(g.Role))
	case !IsUnixUser(g.UnixUser) || g.UnixUser == "root":
		return refuseField(musterv1.Reason_REASON_INVALID, field,
			"Unix user %+.80q: give a name of 1 to %d letters, digits, '.', '_', '-' or '@', and neither a number nor root", g.UnixUser, maxUnixUser)
	}
	return nil
}

// permitUnixUser refuses an invitation that would give its caller a Unix user.
func (s *State) permitUnixUser(r Rights, q *musterv1.InviteRequest) *musterv1.Refusal {
	switch rec := s.access.get(q.GetName()); {
	case r.IsAdmin() || !r.has(roleOperator) || !s.follows(grantsHaveUnixUsers):
	case q.GetGrant().GetUnixUser() != "":
		return r.need(false, "set a Unix user", roleOperator)
	case s.isValid(rec) && rec.Grant.UnixUser != "":
		return r.need(false, "invite "+rec.Name+" again, who has a Unix user", roleOperator)
	}
	return nil
}

// grantUnixUser sets the Unix user of the new grant of rec. A new one ends the present token, since
// any operator of the team may have taken that.
func (s *State) grantUnixUser(rec *musterv1.AccessRecord, grant *musterv1.Grant, q *musterv1.InviteRequest) *musterv1.Outcome {
	had, asked := rec.Grant.GetUnixUser(), q.Grant.UnixUser
	switch {
	case !s.follows(grantsHaveUnixUsers):
	case asked != "" && q.NoUnixUser:
		return refuseField(musterv1.Reason_REASON_INVALID, "no_unix_user", "set a Unix user or remove it, but not both")
	case asked != "" && q.Uses > 1:
		return refuseField(musterv1.Reason_REASON_INVALID, "uses", "a group cannot have a Unix user; invite each person by name")
	case !q.NoUnixUser && (grant.Role == roleUser || grant.Role == roleOperator):
		grant.UnixUser = cmp.Or(asked, had)
	}
	if grant.UnixUser != "" && grant.UnixUser != had {
		rec.Credential, rec.Certificate, rec.Lasting = nil, "", false
	}
	return nil
}
