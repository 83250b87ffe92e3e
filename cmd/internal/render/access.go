package render

import (
	"fmt"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

// Identities lists the identities of a cluster, with what is left of their invitations.
func Identities(t *Buffer, list *musterv1.ListResponse) {
	ago := func(unixMs int64) string {
		if unixMs == 0 {
			return ""
		}
		return ageText(int64(max(time.Since(time.UnixMilli(unixMs)), 0)))
	}
	var rows [][]string
	for _, i := range list.GetIdentities() {
		rec := i.GetRecord()
		var invitation, expires, inviter string
		usesLeft := rec.GetInvitation().GetUses() - rec.GetInvitation().GetUsed()
		if usesLeft > 0 && list.GetClockNs() <= rec.Invitation.UntilNs {
			invitation = fmt.Sprintf("%d left", usesLeft)
		}
		if rec.GetUntilNs() != 0 {
			expires = ageText(rec.UntilNs - list.GetClockNs())
		}
		if by := rec.GetInvitedBy(); len(by) > 0 {
			inviter = by[len(by)-1]
		}
		rows = append(rows, []string{
			rec.GetName(), fsm.RoleName(rec.GetGrant().GetRole()), rec.GetGrant().GetTeam(), ago(rec.GetSinceUnixMs()), expires,
			ago(i.GetSeenUnixMs()), i.GetAddress(), invitation, inviter, rec.GetGrant().GetUnixUser(), unixLoginText(rec),
		})
	}
	t.Table("NAME ROLE TEAM SINCE EXPIRES SEEN FROM INVITATION INVITER UNIX-USER UNIX-LOGIN", rows)
	if len(list.GetGroupRules()) > 0 {
		t.Line("")
		GroupRules(t, list)
	}
}

// unixLoginText marks an identity that vouches for Unix users, or has logged in as one.
func unixLoginText(rec *musterv1.AccessRecord) string {
	switch {
	case rec.GetGrant().GetLogins():
		return "vouches"
	case rec.GetLoginSerial() != 0:
		return "used"
	}
	return ""
}

// GroupRules lists the rules for Unix groups, the oldest first, and the barred users.
func GroupRules(t *Buffer, list *musterv1.ListResponse) {
	var rules, bars [][]string
	for _, rule := range list.GetGroupRules() {
		rules = append(rules, []string{rule.Group, fsm.RoleName(rule.Role), rule.Team})
	}
	t.Table("UNIX-GROUP ROLE TEAM", rules)
	for _, bar := range list.GetBars() {
		why := "expired"
		switch {
		case bar.DemotedTo != musterv1.Grant_ROLE_UNSPECIFIED:
			why = "demoted to " + fsm.RoleName(bar.DemotedTo)
		case bar.RevokedBy != "":
			why = "revoked by " + bar.RevokedBy
		}
		bars = append(bars, []string{bar.UnixUser, bar.Identity, why})
	}
	if len(bars) > 0 {
		t.Line("")
		t.Table("BARRED-UNIX-USER IDENTITY REASON", bars)
	}
}

func SecurityText(s *musterv1.Security) string {
	if !s.GetSecured() {
		return "open to every caller (--insecure)"
	}
	return "secured by " + tlsconf.Short(s.GetFingerprint())
}
