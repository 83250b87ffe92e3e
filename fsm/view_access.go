package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Identify returns the caller whose credential has a hash, or nil. RightsOf checks its validity.
func (s *State) Identify(hash []byte) *musterv1.Caller {
	switch rec := s.access.byHash[string(hash)]; {
	case rec == nil:
		return nil
	case bytes.Equal(rec.Credential.GetHash(), hash):
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_IDENTITY, Name: rec.Name, Serial: rec.Credential.Serial}
	default:
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_INVITATION, Name: rec.Name, Serial: rec.Invitation.Credential.Serial}
	}
}

// Identities returns a page of the valid identities that the caller covers. It may be empty
// although more follow.
func (s *State) Identities(r Rights, q *musterv1.ListRequest) *musterv1.ListResponse {
	page, left := &musterv1.ListResponse{ClockNs: s.core.ClockNs}, DefaultPage/4
	s.access.byName.Ascend(q.GetPageToken(), func(name string, rec *musterv1.AccessRecord) bool {
		if !r.covers(rec.Grant.Team) || !s.isValid(rec) {
			return true
		}
		if left--; left < 0 {
			page.NextPageToken = name
			return false
		}
		rec = proto.CloneOf(rec)
		if rec.Credential != nil {
			rec.Credential.Hash = nil
		}
		if rec.UntilNs != 0 {
			rec.UntilNs = s.core.ClockNs + s.timeLeft(rec)
		}
		if i := rec.Invitation; i != nil {
			i.Credential, i.UntilNs = nil, s.core.ClockNs+s.timeLeft(i)
		}
		page.Identities = append(page.Identities, &musterv1.Identity{Record: rec})
		return true
	})
	return page
}

// AccessExpires reports whether an identity may still expire, so that the clocks must advance.
func (s *State) AccessExpires() bool { return s.access.lastExpiryNs > s.core.ClockNs }

// WallMs returns the wall clock of the last entry, in Unix milliseconds.
func (s *State) WallMs() int64 { return s.core.WallMs }

// ExpiringHosts are living hosts whose identities were invited under one name.
type ExpiringHosts struct {
	// Invited has that name, and its grant and kind of credential.
	Invited *musterv1.AccessRecord
	// Left is the time until the first of them expires; negative after its date.
	Left time.Duration
	// Hosts are their names, in no order.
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
		if !s.lasts(owner) || owner.UntilNs == 0 || s.timeLeft(owner) > int64(within) || !s.hostRecord(h).isAlive() {
			continue
		}
		name, left := groupOf(owner.Name), time.Duration(s.timeLeft(owner))
		e := byName[name]
		if e == nil {
			e = &ExpiringHosts{Invited: cmp.Or(s.access.get(name), owner), Left: left}
			byName[name], all = e, append(all, e)
		}
		e.Left, e.Hosts = min(e.Left, left), append(e.Hosts, h.name)
	}
	slices.SortFunc(all, func(a, b *ExpiringHosts) int {
		return cmp.Or(cmp.Compare(a.Left, b.Left), cmp.Compare(a.Invited.Name, b.Invited.Name))
	})
	return all
}

// IdentifyBrowser returns the caller whose session or ticket has a hash, or nil. RightsOf checks
// its validity.
func (s *State) IdentifyBrowser(hash []byte) *musterv1.Caller {
	rec, ok := s.access.browsers.Get(string(hash))
	if !ok {
		return nil
	}
	return &musterv1.Caller{Kind: rec.Caller.Kind, Name: rec.Caller.Name, Serial: rec.Caller.Serial, Browser: rec.Hash}
}

// The state has no key. It stores the fingerprint of the secret that nodes must use, and
// ciphertexts that the leader makes and opens.

// Security returns how the cluster protects its connections; nil if it never had a secret. The
// caller must not change it.
func (s *State) Security() *musterv1.Security { return s.core.Security }

// SealedWith returns the secret variables that a secret has encrypted, without their field `after`.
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

// AnonymousHosts returns the living hosts that have joined without a credential.
func (s *State) AnonymousHosts() (names []string) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.rec.Owner == "" && s.hostRecord(h).isAlive() {
			names = append(names, h.name)
		}
	}
	slices.Sort(names)
	return names
}

// RunOf returns the spawn order and the pass of a member that a host runs; order is 0 for other
// members.
func (s *State) RunOf(p *musterv1.ProcRef) (order uint64, pass string) {
	if rec := s.joinedAs(p); rec.isRunning() {
		return rec.order, s.passOf(s.worlds[rec.world()], rec)
	}
	return 0, ""
}

// Environments returns the ciphertexts of all environments, by id.
func (s *State) Environments() (all []*musterv1.Environment) {
	for _, e := range s.environments.Values() {
		all = append(all, e.rec)
	}
	return all
}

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
	return nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "world %s has no upload", q.GetWorld()).GetRefusal()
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

// exactSize returns bytes in the greatest unit that divides them.
func exactSize(n int64) string {
	unit := 0
	for ; n != 0 && n%1024 == 0 && unit < len(sizeUnits)-1; unit++ {
		n /= 1024
	}
	return fmt.Sprintf("%d%s", n, sizeUnits[unit])
}
