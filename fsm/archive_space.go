package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const (
	defaultUploadLimit = 256 << 20
	maxUploadLimit     = 4 << 30
	defaultUploadSpace = 16 << 30
	maxArchives        = 1 << 14
	// maxArchiveBytes keeps sums of sizes far from overflow.
	maxArchiveBytes = 1 << 48
	// archiveOverhead is room for the names and headers of an archive, which are not among its
	// unpacked bytes.
	archiveOverhead = 32 << 20
)

// UploadLimit returns the greatest Archive.unpacked_bytes of an upload.
func (s *State) UploadLimit() uint64 {
	return uint64(cmp.Or(s.core.Settings.GetUploadLimitBytes(), defaultUploadLimit))
}

// UploadSpace returns the bytes that all archives may have.
func (s *State) UploadSpace() uint64 {
	return uint64(cmp.Or(s.core.Settings.GetUploadSpaceBytes(), defaultUploadSpace))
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

// admitArchive refuses an archive, or returns those that must go to make room for it.
func (s *State) admitArchive(r Rights, a *musterv1.Archive) (displaced []*musterv1.ArchiveRecord, _ *musterv1.Outcome) {
	if !s.follows(StoresUploads) {
		return nil, refuseVersion1()
	}
	if err := ValidateArchive(a); err != nil {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive", "%v", err)
	}
	const remedy = "list large files in .musterignore, or ask an administrator to raise upload-limit"
	switch limit, stored := s.UploadLimit(), s.archive(r.Team, a.Hash).GetArchive(); {
	case stored.GetBytes() == a.Bytes && stored.GetUnpackedBytes() == a.UnpackedBytes:
		return nil, nil
	case a.UnpackedBytes > limit:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive.unpacked_bytes", "the files have %s, and the limit is %s: %s",
			roughSize(a.UnpackedBytes), roughSize(limit), remedy)
	case a.Bytes > limit+limit/64+archiveOverhead:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive.bytes", "the archive has %s, and the limit is %s: %s",
			roughSize(a.Bytes), roughSize(limit), remedy)
	}
	return s.makeRoom(r, a)
}

// archiveLoad is what some archives take.
type archiveLoad struct{ count, bytes int }

func (l *archiveLoad) add(a *musterv1.Archive, sign int) {
	l.count, l.bytes = l.count+sign, l.bytes+sign*int(a.Bytes)
}

// makeRoom finds space for a new archive. If it must, it displaces archives of the caller's team
// whose worlds are forgotten, oldest first. So deleting ended worlds helps at once.
func (s *State) makeRoom(r Rights, a *musterv1.Archive) (displaced []*musterv1.ArchiveRecord, _ *musterv1.Outcome) {
	var all, own archiveLoad
	var released []*musterv1.ArchiveRecord
	for _, rec := range s.archives.Values() {
		if all.add(rec.Archive, +1); rec.Team == r.Team {
			own.add(rec.Archive, +1)
		}
		if rec.Team == r.Team && rec.Released {
			released = append(released, rec)
		}
	}
	used, held := all, own
	all.add(a, +1)
	own.add(a, +1)
	space := int(s.UploadSpace())
	hasRoom := func() bool {
		isWithinShare := WithinShare(own.bytes, all.bytes, space) && WithinShare(own.count, all.count, maxArchives)
		return all.bytes <= space && all.count <= maxArchives && (!r.Shares || isWithinShare)
	}
	if hasRoom() {
		return nil, nil
	}
	inUse := s.archivesInUse()
	slices.SortStableFunc(released, func(a, b *musterv1.ArchiveRecord) int { return cmp.Compare(a.UsedNs, b.UsedNs) })
	for _, rec := range released {
		if inUse[keyOfArchive(rec)] {
			continue
		}
		all.add(rec.Archive, -1)
		own.add(rec.Archive, -1)
		if displaced = append(displaced, rec); hasRoom() {
			return displaced, nil
		}
	}
	why := fmt.Sprintf("uploads take %s of %s, and are %d of %d", roughSize(uint64(used.bytes)), roughSize(uint64(space)),
		used.count, maxArchives)
	if r.Shares {
		why = fmt.Sprintf("your team has %s in %s, and may have no more than remains free for others",
			roughSize(uint64(held.bytes)), plural(uint32(held.count), "upload"))
	}
	return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "archive",
		"no room for an upload of %s: %s; delete ended worlds with `muster world delete`, or ask an administrator to raise upload-space",
		roughSize(a.Bytes), why)
}

var sizeUnits = []string{"B", "KiB", "MiB", "GiB", "TiB"}

// exactSize returns bytes in the greatest unit that divides them.
func exactSize(n int64) string {
	unit := 0
	for ; n != 0 && n%1024 == 0 && unit < len(sizeUnits)-1; unit++ {
		n /= 1024
	}
	return fmt.Sprintf("%d%s", n, sizeUnits[unit])
}

// roughSize returns bytes with one decimal, rounded up.
func roughSize(n uint64) string {
	unit := 1
	for unit < len(sizeUnits)-1 && n>>(10*(unit+1)) > 0 {
		unit++
	}
	tenths := (10*n + 1<<(10*unit) - 1) >> (10 * unit)
	return fmt.Sprintf("%d.%d %s", tenths/10, tenths%10, sizeUnits[unit])
}
