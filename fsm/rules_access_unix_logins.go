package fsm

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Unix logins: how a person gets into the cluster without an invitation.
//
// An administrator maps a Unix group to a role and a team (applySetGroupRule). A host with the
// right to vouch then names one of its users and their groups. The oldest rule of those groups
// applies, and the identities that have this Unix user decide the rest (identityOfLogin):
//
//	identities with the Unix user        the login
//	one has ended, or left a bar         is refused (rules_access_unix_bars.go)
//	none, and the user's name is free    creates an identity with that name
//	none, and the name is not free       is refused
//	one, within the rule                 acts as that identity
//	one, beyond the rule                 is refused (whyBeyondRule)
//	several                              is refused
//
// Only the first login of an identity is a command (applyVouch). It gives the identity a login
// serial, which stands in for the serial of a credential. A change of the Unix user resets the
// serial, and a record that replaces a revoked one has none. So neither revives an earlier token.
//
// The leader signs the Caller of a login, and that is the token (view_unix_logins.go). The state
// does not store it. Each request checks the identity, the rule and the host again
// (checkUnixLogin), so a change of any of them applies at once. Only the membership in the group
// is taken on trust, until the token expires.
//
// A Unix login invites nobody (permitInvite), so it cannot turn into a lasting credential.
//
// The scripts unix_logins.txt, unix_logins_hosts.txt and unix_logins_bars.txt in testdata show the
// rules.

const (
	maxGroupRules = 256
	maxGroupName  = 128
	// maxLoginMachine bounds the name of a host in a token.
	maxLoginMachine = 64

	// loginTime is how long a token lasts, and loginBrowserTime a browser's session that it opens.
	loginTime        = 5 * time.Minute
	loginBrowserTime = time.Hour
)

// Group rules.

// applySetGroupRule creates, changes or removes a rule. A changed rule keeps its age.
func (s *State) applySetGroupRule(q *musterv1.SetGroupRuleRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if !s.follows(hostsVouchForUsers) {
			return refuse(musterv1.Reason_REASON_UNSUPPORTED,
				"a group rule requires rules of version 7; see 'muster cluster upgrade-check'")
		}
		change := s.setGroupRule
		if q.Remove {
			change = s.removeGroupRule
		}
		if out := change(q); out != nil {
			return out
		}
		s.dropBrowsersOfEndedLogins()
		answer := &musterv1.SetGroupRuleResponse{Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetGroupRule{SetGroupRule: answer}}
	})
}

func (s *State) setGroupRule(q *musterv1.SetGroupRuleRequest) *musterv1.Outcome {
	old := s.access.groupRule(q.Group)
	rule := &musterv1.GroupRule{Group: q.Group, Role: q.Role, Team: q.Team, Created: cmp.Or(old.GetCreated(), s.core.Number)}
	if out := checkGroupRule(rule); out != nil {
		return out
	}
	switch {
	case s.core.Security.GetFingerprint() == "":
		return refuseNoSecret()
	case old == nil && s.access.groupRules.Len() >= maxGroupRules:
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"there are %d group rules, which is the limit; remove one first", maxGroupRules)
	}
	s.putGroupRule(rule)
	s.emitAccess("each member of the Unix group %s may log in as %s", rule.Group, ruleText(rule))
	return nil
}

func (s *State) removeGroupRule(q *musterv1.SetGroupRuleRequest) *musterv1.Outcome {
	rule := s.access.groupRule(q.Group)
	switch {
	case q.Role != roleNone || q.Team != "":
		return refuseField(musterv1.Reason_REASON_INVALID, "remove", "set a rule or remove it, but not both")
	case rule == nil:
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "group",
			"there is no rule for the Unix group %+.80q; 'muster access group' lists the rules", q.Group)
	}
	s.dropGroupRule(rule)
	s.emitAccess("the members of the Unix group %s may no longer log in", rule.Group)
	return nil
}

// checkGroupRule refuses a malformed rule. Directory services have groups such as "domain users",
// so a name may have any character that /etc/group could store.
func checkGroupRule(rule *musterv1.GroupRule) *musterv1.Outcome {
	const invalid = musterv1.Reason_REASON_INVALID
	isForbidden := func(r rune) bool { return r < ' ' || r == '\x7f' || r == ':' || r == ',' }
	isNumberOrEmpty := strings.Trim(rule.Group, "0123456789") == ""
	switch {
	case isNumberOrEmpty || len(rule.Group) > maxGroupName || strings.ContainsFunc(rule.Group, isForbidden):
		return refuseField(invalid, "group",
			"Unix group %+.80q: give one name of at most %d bytes, and not a number", rule.Group, maxGroupName)
	case !mayHaveUnixUser(rule.Role):
		return refuseField(invalid, "role", "a group rule needs the role user or operator")
	case rule.Team == "": // an operator without a team would be an administrator
		return refuseField(invalid, "team", "a group rule needs a team")
	}
	return checkAccessName("team", rule.Team)
}

// ruleText describes the rights that a rule gives, for example "a user of team lab".
func ruleText(rule *musterv1.GroupRule) string {
	return GrantText(&musterv1.Grant{Role: rule.Role, Team: rule.Team})
}

// The right to vouch.

// mayVouch reports whether the caller has the cluster's secret, or is a host with Grant.logins.
func (r Rights) mayVouch() bool {
	hasSecret := r.isKind(musterv1.Caller_KIND_ROOT) && len(r.caller.Browser) == 0
	return hasSecret || r.hasLogins()
}

func (r Rights) hasLogins() bool { return r.Role == roleHost && r.record.GetGrant().GetLogins() }

// permitVouch checks only the host. The refusal of one of its users is not held against it.
func (r Rights) permitVouch() *musterv1.Refusal {
	if r.mayVouch() {
		return nil
	}
	return notAllowed("cannot vouch for a Unix user: only a host with the cluster's secret or with --logins may; " +
		"ask an administrator to add the host again with --logins")
}

// permitLogins refuses an invitation by which the operator of a team could get the right to vouch.
// It may neither grant that right, nor invite an identity again that has it.
func (s *State) permitLogins(r Rights, q *musterv1.InviteRequest) *musterv1.Refusal {
	if r.IsAdmin() || !s.follows(hostsVouchForUsers) {
		return nil
	}
	if q.GetGrant().GetLogins() {
		return r.refuseAction("grant --logins", roleOperator)
	}
	// A new lifetime would renew a host whose date has passed, so the date is ignored.
	if rec := s.access.get(q.GetName()); s.isValidByClusterTime(rec) && rec.Grant.Logins {
		return r.refuseAction("invite "+rec.Name+" again, which has --logins", roleOperator)
	}
	return nil
}

// grantLogins sets the right to vouch in the new grant of rec. A host keeps the right unless the
// request withdraws it.
func (s *State) grantLogins(rec *musterv1.AccessRecord, grant *musterv1.Grant, q *musterv1.InviteRequest) *musterv1.Outcome {
	switch {
	case !s.follows(hostsVouchForUsers):
		return nil
	case q.Grant.Logins && q.NoLogins:
		return refuseField(musterv1.Reason_REASON_INVALID, "no_logins", "grant --logins or withdraw it, but not both")
	case q.Grant.Logins && grant.Role != roleHost:
		return refuseField(musterv1.Reason_REASON_INVALID, "grant.logins", "only the role host can have --logins")
	}
	keepsRight := rec.Grant.GetLogins() && grant.Role == roleHost && !q.NoLogins
	grant.Logins = q.Grant.Logins || keepsRight
	return nil
}

// Logins.

// applyVouch records the first login of an identity, which it creates if necessary.
func (s *State) applyVouch(q *musterv1.VouchRequest) *musterv1.Outcome {
	s.draw()
	rule, rec, refusal := s.admitLogin(s.entry.rights, q)
	if refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if rec.GetLoginSerial() != 0 { // as in a retry
		return &musterv1.Outcome{}
	}
	if rec == nil {
		rec = &musterv1.AccessRecord{
			Name:        q.UnixUser,
			Grant:       &musterv1.Grant{Role: rule.Role, Team: rule.Team, UnixUser: q.UnixUser},
			SinceUnixMs: s.entry.wallMs,
		}
		s.addInviters(rec)
		s.makeRoomForIdentity(rec.Name, rule.Team)
	}
	s.updateAccess(rec, func(rec *musterv1.AccessRecord) { rec.LoginSerial = s.core.Number })
	s.emitAccess("%s has logged in on %s through the Unix group %s, and is %s",
		rec.Name, s.entry.rights.vouchingMachine(q), rule.Group, GrantText(rec.Grant))
	return &musterv1.Outcome{}
}

// vouchingMachine returns the name of the host that vouches. The name under which it has joined
// counts more than the one that it claims.
func (r Rights) vouchingMachine(q *musterv1.VouchRequest) string {
	return clipTo(cmp.Or(r.record.GetHost(), q.Machine, CallerName(r.caller)), maxLoginMachine)
}

// admitLogin returns the rule and the identity of a user for whom a host vouches. The identity is
// nil if the login creates it.
func (s *State) admitLogin(host Rights, q *musterv1.VouchRequest) (*musterv1.GroupRule, *musterv1.AccessRecord, *musterv1.Refusal) {
	user := q.UnixUser
	if !IsUnixUser(user) || user == rootOwner {
		return nil, nil, notAllowed("cannot log in as the Unix user %+.80q: Muster runs no jobs under that name; "+
			"ask an administrator for an invitation", user)
	}
	rule := s.oldestRuleOf(q.Groups)
	switch {
	case rule == nil:
		return nil, nil, refuseLogin(user, "none of your Unix groups has access to the cluster",
			"to add you to such a group, or to run: muster access group GROUP --role user --team TEAM")
	case !host.covers(rule.Team):
		return nil, nil, notAllowed("cannot log in as the Unix user %s: this host serves only team %s, and your group "+
			"belongs to another team; log in on another host", user, host.Team)
	}
	rec, refusal := s.identityOfLogin(user, rule)
	return rule, rec, refusal
}

// oldestRuleOf returns the rule that applies to a member of some groups; nil if there is none.
func (s *State) oldestRuleOf(groups []string) (oldest *musterv1.GroupRule) {
	for _, group := range groups {
		rule := s.access.groupRule(group)
		if rule == nil {
			continue
		}
		if oldest == nil || rule.Created < oldest.Created {
			oldest = rule
		}
	}
	return oldest
}

// identityOfLogin returns the identity as which a Unix user acts; nil if it can be created.
func (s *State) identityOfLogin(user string, rule *musterv1.GroupRule) (*musterv1.AccessRecord, *musterv1.Refusal) {
	var valid []*musterv1.AccessRecord
	var names []string
	for _, rec := range s.access.withUnixUser(user) {
		if s.isValidIdentity(rec) {
			valid, names = append(valid, rec), append(names, rec.Name)
		}
	}
	switch bar := s.barOf(user); {
	case bar != nil:
		return nil, refuseLogin(user, whyBarred(bar), s.remedyForBar(bar, valid, rule))
	case len(valid) == 0:
		return nil, s.checkNewLogin(user, rule)
	case len(valid) > 1:
		return nil, refuseLogin(user, "several identities have that Unix user: "+printNames(names),
			"to add all but one again with --no-unix-user")
	}
	rec := valid[0]
	if why, remedy := whyBeyondRule(rec, rule); why != "" {
		return nil, refuseLogin(user, why, remedy)
	}
	return rec, nil
}

// checkNewLogin refuses a first login that cannot create its identity.
func (s *State) checkNewLogin(user string, rule *musterv1.GroupRule) *musterv1.Refusal {
	underOtherName := "to run: " + addCommand("NAME", user, rule)
	switch {
	case s.checkIdentityName(user) != nil:
		return refuseLogin(user, "an identity cannot have that name", underOtherName)
	case s.access.get(user) != nil:
		return refuseLogin(user, "the name "+user+" belongs to an identity without that Unix user",
			underOtherName+", where NAME is "+user+" only if that identity is yours")
	case s.access.bars.Len() >= maxBarsForLogins:
		return refuseLogin(user, "too many Unix users are barred", underOtherName)
	case !s.hasRoomForIdentity(user, rule.Team, s.identitiesToDrop(user, rule.Team)):
		return refuseLogin(user, "the cluster has too many identities", "to revoke some")
	}
	return nil
}

// whyBeyondRule returns why an identity has rights that a rule does not give, and what an
// administrator can do about it. Both are empty if the identity is within the rule.
func whyBeyondRule(rec *musterv1.AccessRecord, rule *musterv1.GroupRule) (why, remedy string) {
	g := rec.Grant
	isOtherTeam := g.Team != rule.Team
	isHigherRole := g.Role == roleOperator && rule.Role != roleOperator
	if !isOtherTeam && !isHigherRole {
		return "", ""
	}
	// Omits World, UnixUser, Logins: the sentence compares roles and teams.
	has := GrantText(&musterv1.Grant{Role: g.Role, Team: g.Team})
	addAgain := addCommand(rec.Name, g.UnixUser, rule)
	isAdmin := g.Role == roleOperator && g.Team == ""
	if isAdmin {
		has = "an administrator"
	}
	switch {
	case isAdmin && rec.Name != g.UnixUser: // the login can get an identity of its own
		remedy = "to run: muster access add " + rec.Name + " --role operator --no-unix-user"
	case isOtherTeam: // an identity never changes its team
		remedy = "to revoke " + rec.Name + ", and then to run: " + addAgain
	default:
		remedy = "to run: " + addAgain
	}
	return fmt.Sprintf("its identity %s is %s, but the Unix group %s admits only %s", rec.Name, has, rule.Group, ruleText(rule)), remedy
}

// roleInTeam is a group rule or a grant.
type roleInTeam interface {
	GetRole() musterv1.Grant_Role
	GetTeam() string
}

// addCommand returns the command that gives a Unix user an identity with some rights.
func addCommand(name, user string, rights roleInTeam) string {
	return fmt.Sprintf("muster access add %s --role %s --team %s --unix-user %s", name, RoleName(rights.GetRole()), rights.GetTeam(), user)
}

func refuseLogin(user, why, remedy string) *musterv1.Refusal {
	return notAllowed("cannot log in as the Unix user %s: %s; ask an administrator %s", user, why, remedy)
}

// checkUnixLogin is checkCredential for a caller for whom a host has vouched. rec may be nil. After
// a refusal that is not final, the client asks its host again, and learns the remedy from that.
func (s *State) checkUnixLogin(c *musterv1.Caller, rec *musterv1.AccessRecord) *musterv1.Refusal {
	const remedy = "; ask an administrator to add it again"
	const ended = "the Unix login of %s has ended: "
	if rec.GetLoginSerial() == 0 || rec.LoginSerial != c.Serial {
		return unknownCaller(false, ended+"its identity has changed", c.Name)
	}
	if refusal := s.checkHasNotEnded(rec, remedy); refusal != nil {
		return refusal
	}
	login := c.UnixLogin
	rule := s.access.groupRule(login.Group)
	if rule == nil {
		return unknownCaller(false, ended+"the Unix group %s no longer has access", c.Name, login.Group)
	}
	if why, _ := whyBeyondRule(rec, rule); why != "" {
		return unknownCaller(false, ended+"%s", c.Name, why)
	}
	if !s.stillVouches(login) {
		return unknownCaller(false, ended+"host %s no longer vouches for it", c.Name, login.Machine)
	}
	return nil
}

// dropBrowsersOfEndedLogins follows each change of a rule or a grant. Otherwise a session would
// come back when that change is undone.
func (s *State) dropBrowsersOfEndedLogins() {
	for _, rec := range s.access.browsers.Values() {
		if c := rec.Caller; c.UnixLogin != nil && s.checkUnixLogin(c, s.access.get(c.Name)) != nil {
			s.dropBrowser(rec.Hash)
		}
	}
}

// stillVouches reports whether the host of a login has kept its right and its credential. A host
// with the cluster's secret has no record: its tokens end when that secret is retired.
func (s *State) stillVouches(login *musterv1.UnixLogin) bool {
	if login.Voucher == "" {
		return true
	}
	host := s.access.get(login.Voucher)
	if !s.isValidByClusterTime(host) || !host.Grant.Logins {
		return false
	}
	return host.Credential != nil && host.Credential.Serial <= login.Number
}
