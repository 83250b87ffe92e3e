package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Bars: why a person whose identity has ended cannot simply log in again.
//
// An identity that is revoked or has expired bars its Unix user. No command marks an expiry, so the
// record itself is the bar while it exists. Before a rule drops or replaces such a record, it
// stores a UnixBar in its place (keepBar). An identity that is demoted, for example to a reader,
// loses its Unix user. It leaves a bar too, or else the next login would create a new user.
//
// Only an invitation that names the Unix user lifts the bar, and only an administrator may send
// one. For example, the operator of a team revokes ann, and invites the name ann again. The new
// identity has no Unix user, and the Unix user ann stays barred.
//
// The script unix_logins_bars.txt in testdata shows the rules.

const (
	// With so many stored bars, logins no longer create identities.
	maxBarsForLogins = 1 << 14
	// maxBars leaves room for a bar of each identity that exists by then.
	maxBars = maxBarsForLogins + maxIdentities
)

// barOf returns the bar of a Unix user; nil if there is none.
func (s *State) barOf(user string) *musterv1.UnixBar {
	if bar, ok := s.access.bars.Get(user); ok {
		return bar
	}
	for _, rec := range s.access.withUnixUser(user) {
		if bar := s.barFrom(rec); bar != nil {
			return bar
		}
	}
	return nil
}

// barFrom returns the bar that a record stands for; nil if there is none. rec may be nil.
func (s *State) barFrom(rec *musterv1.AccessRecord) *musterv1.UnixBar {
	if rec.GetGrant().GetUnixUser() == "" || rec.BarLifted || s.isValidIdentity(rec) {
		return nil
	}
	return &musterv1.UnixBar{UnixUser: rec.Grant.UnixUser, Identity: rec.Name, Team: rec.Grant.Team, RevokedBy: rec.RevokedBy}
}

// barFromDemotion returns the bar that an identity leaves by getting a role; nil if there is none.
// rec has its earlier grant, or none if it is new.
func barFromDemotion(rec *musterv1.AccessRecord, role musterv1.Grant_Role) *musterv1.UnixBar {
	if rec.Grant.GetUnixUser() == "" || mayHaveUnixUser(role) {
		return nil
	}
	return &musterv1.UnixBar{UnixUser: rec.Grant.UnixUser, Identity: rec.Name, Team: rec.Grant.Team, DemotedTo: role}
}

func whyBarred(bar *musterv1.UnixBar) string {
	switch {
	case bar.DemotedTo != roleNone:
		return bar.Identity + " was demoted to the role " + RoleName(bar.DemotedTo)
	case bar.RevokedBy == "":
		return "the access of " + bar.Identity + " has expired"
	}
	return bar.Identity + " was revoked by " + bar.RevokedBy
}

// remedyForBar returns what an administrator must do to let a barred user in. valid are the valid
// identities with that Unix user. The remedy keeps to one of them, since a login cannot have two.
func (s *State) remedyForBar(bar *musterv1.UnixBar, valid []*musterv1.AccessRecord, rule *musterv1.GroupRule) string {
	if len(valid) > 0 {
		rec := valid[0]
		_, remedy := whyBeyondRule(rec, rule)
		return cmp.Or(remedy, "to run: "+addCommand(rec.Name, bar.UnixUser, rec.Grant))
	}
	name := bar.Identity
	if named := s.access.get(name); s.isValidIdentity(named) && named.Grant.Team != rule.Team {
		name = "NAME" // an identity never changes its team
	}
	return "to run: " + addCommand(name, bar.UnixUser, rule)
}

// keepBar stores a bar, which may be nil, unless its Unix user has a stored one.
func (s *State) keepBar(bar *musterv1.UnixBar) {
	if bar == nil || !s.follows(hostsVouchForUsers) || s.access.bars.Len() >= maxBars {
		return
	}
	if _, isStored := s.access.bars.Get(bar.UnixUser); !isStored {
		s.putBar(bar)
	}
}

// forgetIdentity drops the record of an identity that has ended.
func (s *State) forgetIdentity(rec *musterv1.AccessRecord) {
	s.keepBar(s.barFrom(rec))
	s.dropAccess(rec)
}

// liftBar lets a Unix user log in again. user may be empty.
func (s *State) liftBar(user string) {
	if !s.follows(hostsVouchForUsers) {
		return
	}
	s.dropBar(user)
	for _, rec := range s.access.withUnixUser(user) {
		if s.barFrom(rec) != nil {
			s.updateAccess(rec, func(rec *musterv1.AccessRecord) { rec.BarLifted = true })
		}
	}
}

// liftEarlierBars lifts the bars of those whom an administrator has added again under rules that
// had no bars. Only an administrator could invite an identity with a Unix user.
func (s *State) liftEarlierBars() {
	for _, ended := range s.access.byName.Values() {
		if s.barFrom(ended) == nil {
			continue
		}
		isLater := func(rec *musterv1.AccessRecord) bool { return wasAddedAfterEnd(rec, ended) }
		if slices.ContainsFunc(s.access.withUnixUser(ended.Grant.UnixUser), isLater) {
			s.updateAccess(ended, func(rec *musterv1.AccessRecord) { rec.BarLifted = true })
		}
	}
}

// wasAddedAfterEnd reports whether rec is known to have been invited after an identity has ended.
func wasAddedAfterEnd(rec, ended *musterv1.AccessRecord) bool {
	if ended.RevokedBy == "" { // an expiry has a date, but no number
		return ended.UntilUnixMs != 0 && rec.SinceUnixMs > ended.UntilUnixMs
	}
	// The token that comes from an invitation may be newer than the administrator's request.
	invited := cmp.Or(rec.Invitation.GetCredential(), rec.Credential)
	return invited.GetSerial() > ended.Revoked
}

// forgetAllAccess drops all identities, browsers and group rules, since a thief of the lost secret
// may have made them. It keeps the bars, which give no rights.
func (s *State) forgetAllAccess() {
	for _, rec := range s.access.byName.Values() {
		s.keepBar(s.barFrom(rec))
	}
	emptied := newAccessTable()
	emptied.bars = s.access.bars
	s.access = emptied
}

// restoreLogins adds the group rules and the bars of a file to a cluster that is being rebuilt. A
// present rule for the same group stays. Call it before the identities of the file are added.
func (s *State) restoreLogins(file *State) {
	// A cluster without worlds counts as being rebuilt even from its own file. That must not bring
	// back a removed rule or a lifted bar.
	isOwnFile := file.core.ClusterId == s.core.ClusterId
	if isOwnFile || !s.follows(hostsVouchForUsers) {
		return
	}
	if !file.follows(hostsVouchForUsers) {
		file.liftEarlierBars()
	}
	for _, rule := range file.access.groupRules.Values() {
		if s.access.groupRule(rule.Group) == nil && s.access.groupRules.Len() < maxGroupRules {
			s.putGroupRule(rule)
		}
	}
	for _, bar := range file.access.bars.Values() {
		s.keepBar(bar)
	}
	for _, rec := range file.access.byName.Values() {
		if s.access.collides(rec) { // so the record is not restored
			s.keepBar(file.barFrom(rec))
		}
	}
}
