package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Reads about access: credentials, their expiry, ciphertexts and uploads.
//
// A server turns the hash of a credential into a Caller with Identify or IdentifyBrowser. They only
// find the record, also that of a revoked or expired credential. RightsOf (rules_access_rights.go)
// decides whether the credential is valid.
//
// Identities, Download and AdmitArchive answer a caller, and respect its rights. The other reads
// serve the node itself, and check no rights. Some of them return passes or ciphertexts.

// Identify returns the caller whose token, certificate or invitation has a hash, or nil. RightsOf
// checks its validity.
func (s *State) Identify(hash []byte) *musterv1.Caller {
	rec := s.access.byHash[string(hash)]
	if rec == nil {
		return nil
	}
	if bytes.Equal(rec.Credential.GetHash(), hash) {
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_IDENTITY, Name: rec.Name, Serial: rec.Credential.Serial}
	}
	return &musterv1.Caller{Kind: musterv1.Caller_KIND_INVITATION, Name: rec.Name, Serial: rec.Invitation.Credential.Serial}
}

// IdentifyBrowser returns the caller whose session or ticket has a hash, or nil. RightsOf checks
// its validity.
func (s *State) IdentifyBrowser(hash []byte) *musterv1.Caller {
	rec, ok := s.access.browsers.Get(string(hash))
	if !ok {
		return nil
	}
	c := rec.Caller
	// Omits Rank, Address.
	return &musterv1.Caller{Kind: c.Kind, Name: c.Name, Serial: c.Serial, Browser: rec.Hash, UnixLogin: c.UnixLogin}
}

// RunOf returns the spawn order and the pass of a member that a host runs; order is 0 for other
// members.
func (s *State) RunOf(p *musterv1.ProcRef) (order uint64, pass string) {
	if rec := s.joinedAs(p); rec.isRunning() {
		return rec.order, s.passOf(s.worlds[rec.world()], rec)
	}
	return 0, ""
}

// Identities returns a page of the valid identities that the caller covers, by name. More follow if
// the page has a NextPageToken. The last page also has the group rules and the bars.
func (s *State) Identities(r Rights, q *musterv1.ListRequest) *musterv1.ListResponse {
	const pageSize = DefaultPage / 4
	page := &musterv1.ListResponse{ClockNs: s.core.ClockNs}
	s.access.byName.Ascend(q.GetPageToken(), func(name string, rec *musterv1.AccessRecord) bool {
		if !r.covers(rec.Grant.Team) || !s.isValidIdentity(rec) {
			return true
		}
		if len(page.Identities) == pageSize {
			page.NextPageToken = name
			return false
		}
		page.Identities = append(page.Identities, s.viewIdentity(rec))
		return true
	})
	if page.NextPageToken == "" {
		page.GroupRules, page.Bars = s.groupRulesOf(r), s.barsOf(r)
	}
	return page
}

// viewIdentity returns a copy of a record without its hashes. Each UntilNs in the copy is the first
// of the two deadlines, on the cluster clock.
func (s *State) viewIdentity(rec *musterv1.AccessRecord) *musterv1.Identity {
	rec = proto.CloneOf(rec)
	if rec.Credential != nil {
		rec.Credential.Hash = nil
	}
	if rec.UntilNs != 0 {
		rec.UntilNs = s.core.ClockNs + s.timeLeft(rec)
	}
	if i := rec.Invitation; i != nil {
		i.Credential = nil
		i.UntilNs = s.core.ClockNs + s.timeLeft(i)
	}
	return &musterv1.Identity{Record: rec}
}

// AnonymousHosts returns the living hosts that have joined without a credential, by name.
func (s *State) AnonymousHosts() (names []string) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.rec.Owner == "" && s.hostRecord(h).isAlive() {
			names = append(names, h.name)
		}
	}
	slices.Sort(names)
	return names
}

// Expiry.

// AccessExpires reports whether an identity, a browser's session or the token of a Unix login may
// still expire. The leader must then advance the clocks.
func (s *State) AccessExpires() bool {
	return s.access.lastExpiryNs > s.core.ClockNs || s.access.groupRules.Len() > 0
}

// AccessExpiresWithin reports whether an identity or a browser's session expires within some time
// after the last entry. It may read all of them.
func (s *State) AccessExpiresWithin(within time.Duration) bool {
	if !s.AccessExpires() {
		return false
	}
	isNear := func(e expiring) bool {
		left := time.Duration(s.timeLeft(e))
		return e.GetUntilNs() != 0 && left >= 0 && left <= within
	}
	for _, rec := range s.access.byName.Scan {
		if isNear(rec) {
			return true
		}
	}
	for _, rec := range s.access.browsers.Scan {
		if isNear(rec) {
			return true
		}
	}
	return false
}

// WallMs returns the wall clock of the last entry, in Unix milliseconds.
func (s *State) WallMs() int64 { return s.core.WallMs }

// ExpiringHosts are living hosts whose identities were invited under one name.
type ExpiringHosts struct {
	// Invited has that name, and its grant and kind of credential.
	Invited *musterv1.AccessRecord
	// Left is the time until the first of the identities expires; negative after its date.
	Left time.Duration
	// Hosts are the names of the hosts, in no order.
	Hosts []string
}

// ExpiringHosts returns the hosts whose identities expire within some time, the most urgent first.
// It reads every host.
func (s *State) ExpiringHosts(within time.Duration) []*ExpiringHosts {
	if !s.AccessExpires() {
		return nil
	}
	var all []*ExpiringHosts
	byName := map[string]*ExpiringHosts{}
	for _, h := range unsorted(nil, s.pool.hosts) {
		owner := s.access.get(h.rec.Owner)
		if !s.isValidByClusterTime(owner) || owner.UntilNs == 0 {
			continue
		}
		left := time.Duration(s.timeLeft(owner))
		if left > within || !s.hostRecord(h).isAlive() {
			continue
		}
		name := groupOf(owner.Name)
		group := byName[name]
		if group == nil {
			group = &ExpiringHosts{Invited: cmp.Or(s.access.get(name), owner), Left: left}
			byName[name] = group
			all = append(all, group)
		}
		group.Left = min(group.Left, left)
		group.Hosts = append(group.Hosts, h.name)
	}
	slices.SortFunc(all, func(a, b *ExpiringHosts) int {
		return cmp.Or(cmp.Compare(a.Left, b.Left), cmp.Compare(a.Invited.Name, b.Invited.Name))
	})
	return all
}

// The secret and its ciphertexts: see rules_access_secrets.go.

// Security returns how the cluster protects its connections; nil if it never had a secret. The
// caller must not change the result.
func (s *State) Security() *musterv1.Security { return s.core.Security }

// SealedWith returns a Reseal for each secret variable that a secret has encrypted, in jobs and in
// living and ended worlds. The leader fills in the field After.
func (s *State) SealedWith(fingerprint string) (found []*musterv1.Reseal) {
	recs := append(slices.Collect(s.roleTemplates()), s.ended...)
	for _, w := range s.worldsFrom("") {
		recs = append(recs, w.rec)
	}
	for _, rec := range recs {
		for _, v := range rec.Spec.GetExec().GetSecrets() {
			if v.Fingerprint == fingerprint {
				found = append(found, &musterv1.Reseal{World: rec.World, Before: v})
			}
		}
	}
	return found
}

// Environments returns the ciphertexts of all environments, in the order of their ids.
func (s *State) Environments() (all []*musterv1.Environment) {
	for _, e := range s.environments.Values() {
		all = append(all, e.rec)
	}
	return all
}

// Uploads: see rules_access_uploads.go.

// Archives returns the records of all archives.
func (s *State) Archives() []*musterv1.ArchiveRecord { return s.archives.Values() }

// Download returns the archive that a request asks for, or why the caller does not get it.
func (s *State) Download(caller *musterv1.Caller, q *musterv1.DownloadArchiveRequest) (*musterv1.Archive, *musterv1.Refusal) {
	if _, refusal := s.Authorize(caller, q); refusal != nil {
		return nil, refusal
	}
	if a := s.ArchiveOf(s.Record(AllRights(), q.GetWorld(), q.GetGeneration())); a != nil {
		return a, nil
	}
	return nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "job %s has no upload", q.GetWorld()).GetRefusal()
}

// AdmitArchive returns the refusal that KeepArchive would get now, or nil. Servers check this
// before they receive the content.
func (s *State) AdmitArchive(caller *musterv1.Caller, a *musterv1.Archive) *musterv1.Refusal {
	r, refusal := s.Authorize(caller, &musterv1.KeepArchive{Archive: a})
	if refusal != nil {
		return refusal
	}
	_, out := s.admitArchive(r, a)
	return out.GetRefusal()
}
