package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The group rules, the bars, and the index of identities by their Unix users.
//
// They are part of accessTable, so a restore keeps them as it keeps identities. For the rules, see
// rules_access_unix_logins.go and rules_access_unix_bars.go.

// withUnixUser returns the records that have a Unix user, by name. It includes ended identities.
func (t *accessTable) withUnixUser(user string) (recs []*musterv1.AccessRecord) {
	for _, name := range t.namesOfUnixUser[user] {
		recs = append(recs, t.get(name))
	}
	return recs
}

func (t *accessTable) indexUnixUser(rec *musterv1.AccessRecord) {
	if user := rec.Grant.UnixUser; user != "" {
		i, _ := slices.BinarySearch(t.namesOfUnixUser[user], rec.Name)
		t.namesOfUnixUser[user] = slices.Insert(t.namesOfUnixUser[user], i, rec.Name)
	}
}

func (t *accessTable) unindexUnixUser(rec *musterv1.AccessRecord) {
	user := rec.Grant.UnixUser
	others := slices.DeleteFunc(t.namesOfUnixUser[user], func(name string) bool { return name == rec.Name })
	if len(others) == 0 {
		delete(t.namesOfUnixUser, user)
		return
	}
	t.namesOfUnixUser[user] = others
}

// groupRule returns the rule of a Unix group; nil if there is none.
func (t *accessTable) groupRule(group string) *musterv1.GroupRule {
	rule, _ := t.groupRules.Get(group)
	return rule
}

// putGroupRule adds or replaces the rule of a group.
func (s *State) putGroupRule(rule *musterv1.GroupRule) {
	s.access.groupRules.Set(rule.Group, rule)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_GroupRule{GroupRule: rule}})
}

func (s *State) dropGroupRule(rule *musterv1.GroupRule) {
	s.access.groupRules.Delete(rule.Group)
	s.entry.digest.dropped("group rule", rule)
}

// loadGroupRule checks and adds a record of a file.
func (s *State) loadGroupRule(rule *musterv1.GroupRule) error {
	isValid := s.follows(hostsVouchForUsers) && checkGroupRule(rule) == nil
	isInBounds := fits(rule, MaxName) && rule.Created != 0 && s.areDrawn(rule.Created)
	if !isValid || !isInBounds || s.access.groupRules.Len() >= maxGroupRules {
		return fmt.Errorf("rule of the Unix group %+.80q: %w", rule.Group, errBounds)
	}
	s.access.groupRules.Set(rule.Group, rule)
	return nil
}

func (s *State) putBar(bar *musterv1.UnixBar) {
	s.access.bars.Set(bar.UnixUser, bar)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_UnixBar{UnixBar: bar}})
}

// dropBar drops the stored bar of a Unix user, if there is one.
func (s *State) dropBar(user string) {
	bar, ok := s.access.bars.Delete(user)
	if ok {
		s.entry.digest.dropped("bar", bar)
	}
}

// loadBar checks and adds a record of a file. A bar may be as large as the record that it replaces.
func (s *State) loadBar(bar *musterv1.UnixBar) error {
	isValid := s.follows(hostsVouchForUsers) && IsUnixUser(bar.UnixUser)
	if !isValid || !fits(bar, maxAccessRecord) || s.access.bars.Len() >= maxBars {
		return fmt.Errorf("bar of the Unix user %+.80q: %w", bar.UnixUser, errBounds)
	}
	s.access.bars.Set(bar.UnixUser, bar)
	return nil
}
