package fsm

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// An archive is the frozen copy of a directory. The servers have its content outside the log, and
// the state has a record of it for each team that has uploaded it. The record stays while a world
// names it, and for a day after its last use.

const (
	maxUploaders = 16
	// archiveLifetime is how long an archive stays without a world.
	archiveLifetime = day
	// sweepInterval separates two searches for archives whose lifetime is over.
	sweepInterval = 600 * second
)

// ArchiveOf returns the archive of a world; nil if it has no upload.
func (s *State) ArchiveOf(w *musterv1.WorldRecord) *musterv1.Archive {
	if w.GetSpec().GetUpload() == nil {
		return nil
	}
	return s.archive(w.Team, w.Spec.Upload.Hash).GetArchive()
}

// UploadWorlds yields the worlds that have an upload, the living ones first. Each role of a job
// counts as a world with the name of the job.
func (s *State) UploadWorlds() iter.Seq[*musterv1.WorldRecord] {
	return func(yield func(*musterv1.WorldRecord) bool) {
		for _, w := range s.worldsFrom("") {
			if w.rec.Spec.GetUpload() != nil && !yield(w.rec) {
				return
			}
		}
		for rec := range s.roleTemplates() {
			if rec.Spec.GetUpload() != nil && !yield(rec) {
				return
			}
		}
		for _, rec := range s.ended {
			if rec.Spec.GetUpload() != nil && !yield(rec) {
				return
			}
		}
	}
}

// archivesInUse returns the keys of the archives that must stay. Anything that names an archive
// belongs here, and calls releaseArchive when it is dropped.
func (s *State) archivesInUse() map[string]bool {
	inUse := map[string]bool{}
	for w := range s.UploadWorlds() {
		inUse[archiveKey(w.Team, w.Spec.Upload.Hash)] = true
	}
	return inUse
}

// ValidateArchive refuses a description that no archive can have.
func ValidateArchive(a *musterv1.Archive) error {
	switch {
	case len(a.GetHash()) != sha256.Size:
		return fmt.Errorf("its hash has %d bytes: give the %d bytes of a SHA-256", len(a.GetHash()), sha256.Size)
	case a.Bytes == 0 || max(a.Bytes, a.UnpackedBytes) > maxArchiveBytes || !fits(a, 0):
		return fmt.Errorf("%d bytes, and %d when unpacked: no archive has that size", a.Bytes, a.UnpackedBytes)
	}
	return nil
}

// applyKeepArchive records an archive, or renews its record.
func (s *State) applyKeepArchive(k *musterv1.KeepArchive) *musterv1.Outcome {
	r, a := s.entry.rights, k.GetArchive()
	displaced, out := s.admitArchive(r, a)
	if out != nil {
		return out
	}
	for _, rec := range displaced {
		s.dropArchive(rec)
	}
	old := s.archive(r.Team, a.Hash)
	uploaders := slices.DeleteFunc(slices.Clone(old.GetUploaders()), func(name string) bool { return name == r.uploader() })
	s.putArchive(&musterv1.ArchiveRecord{
		Team: r.Team, Archive: cmp.Or(old.GetArchive(), a), UsedNs: s.core.ClockNs,
		Uploaders: append(uploaders[max(len(uploaders)+1-maxUploaders, 0):], r.uploader()),
	})
	return &musterv1.Outcome{}
}

// releaseArchive begins the last day of the archive of a world that is forgotten. So a backup of
// that day can still be restored with its uploads.
func (s *State) releaseArchive(w *musterv1.WorldRecord) {
	if upload := w.Spec.GetUpload(); upload != nil {
		rec := proto.CloneOf(s.archive(w.Team, upload.Hash))
		rec.UsedNs, rec.Released = s.core.ClockNs, true
		s.putArchive(rec)
	}
}

// dropOldArchives drops the archives whose lifetime is over. It runs before the commands of an
// entry that has moved the clock from beforeNs.
func (s *State) dropOldArchives(beforeNs int64) {
	if s.archives.Len() == 0 || beforeNs/sweepInterval == s.core.ClockNs/sweepInterval {
		return
	}
	inUse := s.archivesInUse()
	for _, rec := range s.archives.Values() {
		if rec.UsedNs+archiveLifetime < s.core.ClockNs && !inUse[keyOfArchive(rec)] {
			s.dropArchive(rec)
		}
	}
}

// hasArchiveOf reports whether the upload of a world, if any, has a program and a record.
func (s *State) hasArchiveOf(w *musterv1.WorldRecord) bool {
	return w.Spec.GetUpload() == nil || w.Spec.Exec != nil && s.ArchiveOf(w) != nil
}

// A whole team sees the hash of a world's upload, so a hash gives no right to the files. Only an
// identity that has sent the content may name it in a new world.

// uploader identifies the caller by its credential, since an operator can get any name of its team
// by a new invitation.
func (r Rights) uploader() string {
	return fmt.Sprintf("%s %d", r.owner(), r.record.GetCredential().GetSerial())
}

// UploadedBy returns an archive that the caller may name in a world; nil if there is none.
func (s *State) UploadedBy(r Rights, hash []byte) *musterv1.Archive {
	if rec := s.archive(r.Team, hash); slices.Contains(rec.GetUploaders(), r.uploader()) {
		return rec.Archive
	}
	return nil
}

// checkUploader refuses the upload of a spec unless it is the caller's own. A world that runs again
// needs no such check.
func (s *State) checkUploader(spec *musterv1.WorldSpec) *musterv1.Outcome {
	switch upload := spec.GetUpload(); {
	case upload == nil:
	case spec.Exec == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.upload", "only a world with a program can have an upload")
	case s.UploadedBy(s.entry.rights, upload.Hash) == nil:
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "spec.upload",
			"you have uploaded no archive %.6x, or it has expired: upload the directory again", upload.Hash)
	}
	return nil
}

// checkUploadTeam refuses the upload of an operator without a team for a world that members of a
// team have joined.
func (s *State) checkUploadTeam(team string, spec *musterv1.WorldSpec) *musterv1.Outcome {
	if upload := spec.GetUpload(); upload == nil || s.archive(team, upload.Hash) != nil {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.upload",
		"world %s belongs to team %s, which does not have this upload: choose another name", spec.World, team)
}

// permitDownload lets the hosts of a world read its archive, and those who may act as its program.
// A request without a world is the start of a stream.
func (s *State) permitDownload(r Rights, q *musterv1.DownloadArchiveRequest) *musterv1.Refusal {
	const verb = "read the upload of"
	if refusal := r.need(r.has(roleUser) || r.has(roleHost), verb+" a world", roleUser); refusal != nil || q.GetWorld() == "" {
		return refusal
	}
	switch rec := s.Record(AllRights(), q.World, q.Generation); {
	case rec != nil && r.has(roleHost) && s.runsWorld(r, s.byGeneration[rec.Generation]):
		return nil
	case rec == nil || !r.has(roleUser) || !s.sees(r, rec):
		return noWorld(q.World)
	default:
		return cmp.Or(r.permitOwn(verb, rec), r.permitActAs(verb, rec))
	}
}

// runsWorld reports whether the caller is the agent of a host of w, which may be nil.
func (s *State) runsWorld(r Rights, w *world) (found bool) {
	if w == nil {
		return false
	}
	if h := s.pool.byName[r.record.GetHost()]; h != nil { // so that no host of a large world visits all places
		return r.owns(h) && s.hasPlaceOf(h, w)
	}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		found = r.owns(s.hostAt(p.Host))
		return !found
	})
	return found
}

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

// roughSize returns bytes with one decimal, rounded up.
func roughSize(n uint64) string {
	unit := 1
	for unit < len(sizeUnits)-1 && n>>(10*(unit+1)) > 0 {
		unit++
	}
	tenths := (10*n + 1<<(10*unit) - 1) >> (10 * unit)
	return fmt.Sprintf("%d.%d %s", tenths/10, tenths%10, sizeUnits[unit])
}

// The state holds no output of programs. These reads find the hosts that have it.

// Record returns the record of a living or ended world; nil if there is none that the caller may
// see. Generation 0 stands for the latest.
func (s *State) Record(r Rights, name string, generation uint64) *musterv1.WorldRecord {
	matches := func(rec *musterv1.WorldRecord) bool {
		return rec.World == name && (generation == 0 || rec.Generation == generation) && s.sees(r, rec)
	}
	if w := s.worlds[name]; w != nil && matches(w.rec) {
		return w.rec
	}
	if s.endedNames[name] == 0 {
		return nil
	}
	for _, rec := range slices.Backward(s.ended) {
		if matches(rec) {
			return rec
		}
	}
	return nil
}
