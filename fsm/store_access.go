package fsm

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The records of identities, and of the sessions and tickets of browsers.
//
// An identity is found by its name, by the hash of its credential or invitation, and by the name of
// its host. Each of these keys belongs to one record. The table does not enforce that: the rules
// check it before they write, and the loader calls collides.
//
// Records are replaced, never changed. The rules write through put…, update… and drop…, which feed
// the digest. The methods of accessTable only keep the indexes and counts, so the loader uses them
// directly. For the rules, see rules_access_identities.go and rules_access_credential_expiry.go.

// accessTable has the identities, the browsers, the group rules and the bars. The other fields are
// derived.
type accessTable struct {
	byName          btree.Map[string, *musterv1.AccessRecord]
	browsers        btree.Map[string, *musterv1.BrowserRecord] // by hash
	groupRules      btree.Map[string, *musterv1.GroupRule]     // by group
	bars            btree.Map[string, *musterv1.UnixBar]       // by Unix user
	namesOfUnixUser map[string][]string                        // sorted
	byHash          map[string]*musterv1.AccessRecord          // of credentials and of invitations
	byHost          map[string]*musterv1.AccessRecord          // by AccessRecord.Host, unless that is empty
	recordsOfTeam   map[string]int                             // also revoked ones
	unrevokedOfTeam map[string]int                             // has no entry for the empty team
	// lastExpiryNs is no earlier than the UntilNs of any identity or browser. It also counts records
	// that were dropped since the state was loaded. So it differs between replicas, and no rule uses
	// it.
	lastExpiryNs int64
}

func newAccessTable() *accessTable {
	return &accessTable{
		namesOfUnixUser: map[string][]string{},
		byHash:          map[string]*musterv1.AccessRecord{},
		byHost:          map[string]*musterv1.AccessRecord{},
		recordsOfTeam:   map[string]int{},
		unrevokedOfTeam: map[string]int{},
	}
}

// get returns the record of an identity; nil if there is none.
func (t *accessTable) get(name string) *musterv1.AccessRecord {
	rec, _ := t.byName.Get(name)
	return rec
}

// putAccess adds or replaces the record of an identity.
func (s *State) putAccess(rec *musterv1.AccessRecord) {
	s.access.set(rec)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Access{Access: rec}})
}

// updateAccess stores a changed copy of a record.
func (s *State) updateAccess(rec *musterv1.AccessRecord, change func(*musterv1.AccessRecord)) {
	rec = proto.CloneOf(rec)
	change(rec)
	s.putAccess(rec)
}

// dropAccess forgets an identity.
func (s *State) dropAccess(rec *musterv1.AccessRecord) {
	s.access.remove(rec.Name)
	s.entry.digest.dropped("access", rec)
}

// set adds a record to all indexes, in place of any record with its name.
func (t *accessTable) set(rec *musterv1.AccessRecord) {
	t.remove(rec.Name)
	t.byName.Set(rec.Name, rec)
	for _, hash := range hashesOf(rec) {
		t.byHash[hash] = rec
	}
	if rec.Host != "" {
		t.byHost[rec.Host] = rec
	}
	t.indexUnixUser(rec)
	t.count(rec, +1)
	t.lastExpiryNs = max(t.lastExpiryNs, rec.UntilNs)
}

// remove takes the record of a name out of all indexes, if there is one.
func (t *accessTable) remove(name string) {
	rec, ok := t.byName.Delete(name)
	if !ok {
		return
	}
	for _, hash := range hashesOf(rec) {
		delete(t.byHash, hash)
	}
	delete(t.byHost, rec.Host)
	t.unindexUnixUser(rec)
	t.count(rec, -1)
}

// count adds a record to the counts of its team, or subtracts it.
func (t *accessTable) count(rec *musterv1.AccessRecord, by int) {
	addCount(t.recordsOfTeam, rec.Grant.Team, by)
	if rec.Grant.Team != "" && rec.RevokedBy == "" {
		addCount(t.unrevokedOfTeam, rec.Grant.Team, by)
	}
}

// addCount changes the count of a key, and deletes a key whose count becomes 0.
func addCount[K comparable](counts map[K]int, key K, by int) {
	counts[key] += by
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// hashesOf returns the hashes of the credential and the invitation of a record, if it has them.
func hashesOf(rec *musterv1.AccessRecord) (hashes []string) {
	for _, c := range []*musterv1.Credential{rec.Credential, rec.Invitation.GetCredential()} {
		if c != nil {
			hashes = append(hashes, string(c.Hash))
		}
	}
	return hashes
}

// collides reports whether a stored record has the name, the host or a hash of a new one.
func (t *accessTable) collides(rec *musterv1.AccessRecord) bool {
	isKnown := func(hash string) bool { return t.byHash[hash] != nil }
	return t.get(rec.Name) != nil || t.byHost[rec.Host] != nil || slices.ContainsFunc(hashesOf(rec), isKnown)
}

// maxAccessRecord bounds the texts in the record of an identity, in bytes.
const maxAccessRecord = maxText + (maxInviters+8)*MaxName

// checkAccessRecord checks a record of a file, without regard to the other records.
func (s *State) checkAccessRecord(rec *musterv1.AccessRecord) error {
	i := rec.Invitation
	isShort := func(hash string) bool { return len(hash) < sha256.Size }
	switch {
	case rec.Name == "" || rec.Name == rootOwner,
		s.checkGrant(rec.Grant) != nil,
		!fits(rec, maxAccessRecord),
		!s.areDrawn(rec.Credential.GetSerial(), i.GetCredential().GetSerial(), rec.Revoked, rec.LoginSerial),
		i != nil && i.Credential == nil,
		rec.UntilNs < -maxClock || rec.UntilNs > s.core.ClockNs+maxTTL,
		!s.isDeadline(i.GetUntilNs()),
		slices.ContainsFunc(hashesOf(rec), isShort):
		return fmt.Errorf("identity %+.80q: %w", rec.Name, errBounds)
	}
	return nil
}

// putBrowser adds or replaces a session or a ticket.
func (s *State) putBrowser(rec *musterv1.BrowserRecord) {
	s.access.setBrowser(rec)
	s.entry.digest.message(rec)
}

// dropBrowser drops the session or ticket with a hash, if there is one.
func (s *State) dropBrowser(hash []byte) {
	rec, ok := s.access.browsers.Delete(string(hash))
	if ok {
		s.entry.digest.dropped("browser", rec)
	}
}

func (t *accessTable) setBrowser(rec *musterv1.BrowserRecord) {
	t.browsers.Set(string(rec.Hash), rec)
	t.lastExpiryNs = max(t.lastExpiryNs, rec.UntilNs)
}

// loadBrowser checks and adds a record of a file.
func (s *State) loadBrowser(rec *musterv1.BrowserRecord) error {
	isComplete := len(rec.Hash) == sha256.Size && rec.Caller != nil
	isInBounds := fits(rec, 8*MaxName) && s.isDeadline(rec.UntilNs)
	if !isComplete || !isInBounds || s.access.browsers.Len() >= maxBrowsers {
		return fmt.Errorf("session of a browser: %w", errBounds)
	}
	s.access.setBrowser(rec)
	return nil
}
