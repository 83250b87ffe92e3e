package fsm

import (
	"cmp"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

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
