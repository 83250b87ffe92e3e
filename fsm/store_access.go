package fsm

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// accessTable has the identities.
type accessTable struct {
	byName   btree.Map[string, *musterv1.AccessRecord]
	browsers btree.Map[string, *musterv1.BrowserRecord] // by hash
	byHash   map[string]*musterv1.AccessRecord          // of credentials and of invitations
	byHost   map[string]*musterv1.AccessRecord
	held     map[string]int // records by team, also revoked ones
	teams    map[string]int // records that are not revoked, by team; none for the empty name
	// lastExpiryNs is no earlier than any deadline. It differs between replicas, so no rule uses it.
	lastExpiryNs int64
}

func newAccessTable() *accessTable {
	return &accessTable{
		byHash: map[string]*musterv1.AccessRecord{}, byHost: map[string]*musterv1.AccessRecord{}, held: map[string]int{}, teams: map[string]int{},
	}
}

func (t *accessTable) get(name string) *musterv1.AccessRecord {
	rec, _ := t.byName.Get(name)
	return rec
}

// set adds or replaces a record.
func (t *accessTable) set(rec *musterv1.AccessRecord) {
	t.remove(rec.Name)
	t.byName.Set(rec.Name, rec)
	for _, hash := range hashesOf(rec) {
		t.byHash[hash] = rec
	}
	if rec.Host != "" {
		t.byHost[rec.Host] = rec
	}
	t.count(rec, +1)
	t.lastExpiryNs = max(t.lastExpiryNs, rec.UntilNs)
}

func (t *accessTable) remove(name string) {
	rec, ok := t.byName.Delete(name)
	if !ok {
		return
	}
	for _, hash := range hashesOf(rec) {
		delete(t.byHash, hash)
	}
	delete(t.byHost, rec.Host)
	t.count(rec, -1)
}

func (t *accessTable) count(rec *musterv1.AccessRecord, by int) {
	addCount(t.held, rec.Grant.Team, by)
	if rec.Grant.Team != "" && rec.RevokedBy == "" {
		addCount(t.teams, rec.Grant.Team, by)
	}
}

// collides reports whether another record has the name, a hash or the host of a new one.
func (t *accessTable) collides(rec *musterv1.AccessRecord) bool {
	return t.get(rec.Name) != nil || t.byHost[rec.Host] != nil || slices.ContainsFunc(hashesOf(rec), func(h string) bool { return t.byHash[h] != nil })
}

func hashesOf(rec *musterv1.AccessRecord) (hashes []string) {
	for _, c := range []*musterv1.Credential{rec.Credential, rec.Invitation.GetCredential()} {
		if c != nil {
			hashes = append(hashes, string(c.Hash))
		}
	}
	return hashes
}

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

func (t *accessTable) setBrowser(rec *musterv1.BrowserRecord) {
	t.browsers.Set(string(rec.Hash), rec)
	t.lastExpiryNs = max(t.lastExpiryNs, rec.UntilNs)
}

func (s *State) dropBrowser(hash []byte) {
	if rec, ok := s.access.browsers.Delete(string(hash)); ok {
		s.entry.digest.dropped("browser", rec)
	}
}

// loadBrowser checks and adds a record of a file.
func (s *State) loadBrowser(rec *musterv1.BrowserRecord) error {
	if len(rec.Hash) != sha256.Size || rec.Caller == nil || !fits(rec, 8*MaxName) || !s.isDeadline(rec.UntilNs) || s.access.browsers.Len() >= maxBrowsers {
		return fmt.Errorf("session of a browser: %w", errBounds)
	}
	s.access.setBrowser(rec)
	return nil
}
