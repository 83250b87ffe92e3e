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

// A user can upload a directory for the program of a world. The frozen copy is an archive, and its
// hash names it. The servers keep its content outside the log. The state has one record of it for
// each team that has uploaded it.
//
// The life of a record:
//
//  1. A majority of the voters has the content, and the leader proposes KeepArchive. The state
//     stores the record if the archive is within the limits (applyKeepArchive).
//  2. An uploader names the archive in a spec (checkUploader). The whole team sees the hash, so the
//     hash alone gives no right to the files. The caller must have sent the content.
//  3. The hosts of the world download the archive (permitDownload).
//  4. The state forgets the world, and marks the record as released (releaseArchive).
//  5. The record is dropped a day after its last use, unless a world names it (dropOldArchives). A
//     released record can go earlier, if its team needs the space (findArchiveSpace).
//
// Invariant: an archive has a record as long as a living world, an ended world or a job names it.
//
// No script covers uploads. The tests are in rules_access_uploads_test.go.

// Storing an archive.

// maxUploaders bounds ArchiveRecord.Uploaders.
const maxUploaders = 16

// applyKeepArchive records an archive, or renews its record. The caller becomes the latest of its
// uploaders. If the list is full, the earliest uploader loses its right to the archive.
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
	caller := r.uploader()
	others := slices.DeleteFunc(slices.Clone(old.GetUploaders()), func(name string) bool { return name == caller })
	surplus := max(len(others)+1-maxUploaders, 0)
	// Omits Released: the archive is in use again.
	s.putArchive(&musterv1.ArchiveRecord{
		Team:      r.Team,
		Archive:   cmp.Or(old.GetArchive(), a),
		UsedNs:    s.core.ClockNs,
		Uploaders: append(others[surplus:], caller),
	})
	return &musterv1.Outcome{}
}

// uploader identifies the caller by its name and its credential. The name alone proves nothing,
// since an operator can get any name of its team by a new invitation.
func (r Rights) uploader() string {
	return fmt.Sprintf("%s %d", r.owner(), r.record.GetCredential().GetSerial())
}

const (
	// The default and the greatest value of the setting upload-limit, and the default of upload-space.
	defaultUploadLimit = 256 << 20
	maxUploadLimit     = 4 << 30
	defaultUploadSpace = 16 << 30
	// maxArchives bounds the records of all teams together.
	maxArchives = 1 << 14
	// maxArchiveBytes keeps sums of sizes far from overflow.
	maxArchiveBytes = 1 << 48
	// archiveOverhead allows for the names and headers in an archive, which are not among its unpacked
	// bytes.
	archiveOverhead = 32 << 20
)

// admitArchive refuses an archive, or returns the records that must be dropped to make space for
// it. It changes nothing.
func (s *State) admitArchive(r Rights, a *musterv1.Archive) (displaced []*musterv1.ArchiveRecord, _ *musterv1.Outcome) {
	if !s.follows(StoresUploads) {
		return nil, refuseVersion1()
	}
	if err := ValidateArchive(a); err != nil {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive", "%v", err)
	}
	stored := s.archive(r.Team, a.Hash).GetArchive()
	if stored.GetBytes() == a.Bytes && stored.GetUnpackedBytes() == a.UnpackedBytes {
		return nil, nil // a renewal needs no space, and passes even if the limits are lower by now
	}
	const remedy = "list large files in .musterignore, or ask an administrator to raise upload-limit"
	switch limit := s.UploadLimit(); {
	case a.UnpackedBytes > limit:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive.unpacked_bytes",
			"the files have %s, and the limit is %s: %s", roughSize(a.UnpackedBytes), roughSize(limit), remedy)
	case a.Bytes > limit+limit/64+archiveOverhead:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "archive.bytes",
			"the archive has %s, and the limit is %s: %s", roughSize(a.Bytes), roughSize(limit), remedy)
	}
	return s.findArchiveSpace(r, a)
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

// UploadLimit returns the greatest Archive.unpacked_bytes of an upload.
func (s *State) UploadLimit() uint64 {
	return uint64(cmp.Or(s.core.Settings.GetUploadLimitBytes(), defaultUploadLimit))
}

// UploadSpace returns the bytes that all archives may have together.
func (s *State) UploadSpace() uint64 {
	return uint64(cmp.Or(s.core.Settings.GetUploadSpaceBytes(), defaultUploadSpace))
}

// findArchiveSpace returns the records that must be dropped so that a new archive fits, or refuses
// the archive. It takes only released archives of the caller's team that no world names, the least
// recently used first. So a team that deletes its ended worlds gains space at once.
func (s *State) findArchiveSpace(r Rights, a *musterv1.Archive) (displaced []*musterv1.ArchiveRecord, _ *musterv1.Outcome) {
	var all, own archiveLoad // of all teams, and of the caller's
	var released []*musterv1.ArchiveRecord
	for _, rec := range s.archives.Values() {
		all.add(rec.Archive, +1)
		if rec.Team != r.Team {
			continue
		}
		own.add(rec.Archive, +1)
		if rec.Released {
			released = append(released, rec)
		}
	}
	allBefore, ownBefore := all, own
	all.add(a, +1)
	own.add(a, +1)
	if s.archivesFit(r, all, own) {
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
		displaced = append(displaced, rec)
		if s.archivesFit(r, all, own) {
			return displaced, nil
		}
	}
	return nil, s.refuseArchiveSpace(r, a, allBefore, ownBefore)
}

// archiveLoad is the number of some archives, and the sum of their sizes.
type archiveLoad struct{ count, bytes int }

// add adds an archive if sign is +1, and removes it if sign is -1.
func (l *archiveLoad) add(a *musterv1.Archive, sign int) {
	l.count += sign
	l.bytes += sign * int(a.Bytes)
}

// archivesFit reports whether all archives are within the cluster's bounds. If the caller's team is
// limited to a share, its own archives must also be within that share.
func (s *State) archivesFit(r Rights, all, own archiveLoad) bool {
	space := int(s.UploadSpace())
	if all.bytes > space || all.count > maxArchives {
		return false
	}
	if !r.Shares {
		return true
	}
	return WithinShare(own.bytes, all.bytes, space) && WithinShare(own.count, all.count, maxArchives)
}

// refuseArchiveSpace refuses an archive that does not fit. all and own are the present loads.
func (s *State) refuseArchiveSpace(r Rights, a *musterv1.Archive, all, own archiveLoad) *musterv1.Outcome {
	why := fmt.Sprintf("uploads take %s of %s, and are %d of %d",
		roughSize(uint64(all.bytes)), roughSize(s.UploadSpace()), all.count, maxArchives)
	if r.Shares {
		why = fmt.Sprintf("your team has %s in %s, and may have no more than remains free for others",
			roughSize(uint64(own.bytes)), plural(uint32(own.count), "upload"))
	}
	return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "archive",
		"no room for an upload of %s: %s; delete ended worlds with `muster world delete`, or ask an administrator to raise upload-space",
		roughSize(a.Bytes), why)
}

var sizeUnits = []string{"B", "KiB", "MiB", "GiB", "TiB"}

// roughSize prints bytes with one decimal, rounded up. Its smallest unit is KiB.
func roughSize(n uint64) string {
	unit := 1
	for unit < len(sizeUnits)-1 && n>>(10*(unit+1)) > 0 {
		unit++
	}
	unitBytes := uint64(1) << (10 * unit)
	tenths := (10*n + unitBytes - 1) / unitBytes
	return fmt.Sprintf("%d.%d %s", tenths/10, tenths%10, sizeUnits[unit])
}

// Naming an archive in a spec.

// checkUploader refuses a spec with an upload, unless it has a program and the caller has uploaded
// the archive. A world that runs again needs no such check.
func (s *State) checkUploader(spec *musterv1.WorldSpec) *musterv1.Outcome {
	switch upload := spec.GetUpload(); {
	case upload == nil:
		return nil
	case spec.Exec == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.upload",
			"only a world with a program can have an upload")
	case s.UploadedBy(s.entry.rights, upload.Hash) == nil:
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "spec.upload",
			"you have uploaded no archive %.6x, or it has expired: upload the directory again", upload.Hash)
	}
	return nil
}

// UploadedBy returns the archive of a hash if the caller may name it in a world; otherwise nil.
func (s *State) UploadedBy(r Rights, hash []byte) *musterv1.Archive {
	if rec := s.archive(r.Team, hash); slices.Contains(rec.GetUploaders(), r.uploader()) {
		return rec.Archive
	}
	return nil
}

// checkUploadTeam refuses an upload of which the world's team has no record. That happens when an
// operator without a team gives a spec to a world that members of a team have joined.
func (s *State) checkUploadTeam(team string, spec *musterv1.WorldSpec) *musterv1.Outcome {
	if upload := spec.GetUpload(); upload == nil || s.archive(team, upload.Hash) != nil {
		return nil
	}
	return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "spec.upload",
		"world %s belongs to team %s, which does not have this upload: choose another name", spec.World, team)
}

// ArchiveOf returns the archive of a world; nil if it has no upload.
func (s *State) ArchiveOf(w *musterv1.WorldRecord) *musterv1.Archive {
	if w.GetSpec().GetUpload() == nil {
		return nil
	}
	return s.archive(w.Team, w.Spec.Upload.Hash).GetArchive()
}

// hasValidUpload reports whether a world has no upload, or else has a program and a stored archive.
func (s *State) hasValidUpload(w *musterv1.WorldRecord) bool {
	if w.Spec.GetUpload() == nil {
		return true
	}
	return w.Spec.Exec != nil && s.ArchiveOf(w) != nil
}

// Downloading an archive.

// permitDownload refuses a download of a world's archive, except to the hosts of the world and to
// the callers that may act as its program.
func (s *State) permitDownload(r Rights, q *musterv1.DownloadArchiveRequest) *musterv1.Refusal {
	const verb = "read the upload of"
	if refusal := r.permitIf(r.hasRole(roleUser) || r.hasRole(roleHost), verb+" a world", roleUser); refusal != nil {
		return refusal
	}
	if q.GetWorld() == "" {
		return nil // a request without a world is the start of a stream
	}
	rec := s.Record(AllRights(), q.World, q.Generation)
	if rec != nil && r.hasRole(roleHost) && s.isAgentOfWorld(r, s.byGeneration[rec.Generation]) {
		return nil
	}
	if rec == nil || !r.hasRole(roleUser) || !s.sees(r, rec) {
		return noWorld(q.World)
	}
	if refusal := r.permitOwn(verb, rec); refusal != nil {
		return refusal
	}
	return r.permitActAs(verb, rec)
}

// isAgentOfWorld reports whether the caller is the agent of a host of w. w may be nil.
func (s *State) isAgentOfWorld(r Rights, w *world) (found bool) {
	if w == nil {
		return false
	}
	// If the identity names its host, one lookup suffices. Otherwise each host of a large world would
	// visit all places.
	if h := s.pool.byName[r.record.GetHost()]; h != nil {
		return r.ownsHost(h) && s.hasPlaceOf(h, w)
	}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		found = r.ownsHost(s.hostAt(p.Host))
		return !found
	})
	return found
}

// Record returns the record of a living or ended world; nil if there is none that the caller may
// see. Generation 0 stands for the latest.
func (s *State) Record(r Rights, name string, generation uint64) *musterv1.WorldRecord {
	matches := func(rec *musterv1.WorldRecord) bool {
		hasGeneration := generation == 0 || rec.Generation == generation
		return rec.World == name && hasGeneration && s.sees(r, rec)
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

// Dropping an archive.

const (
	// archiveLifetime is how long an archive stays after its last use, if no world names it.
	archiveLifetime = day
	// archiveSweepInterval is the period of the search for archives whose lifetime is over.
	archiveSweepInterval = 600 * second
)

// releaseArchive renews the lifetime of the archive of a world that is being forgotten, and marks
// the archive as released. So a backup can be restored with its uploads for one more day.
func (s *State) releaseArchive(w *musterv1.WorldRecord) {
	if upload := w.Spec.GetUpload(); upload != nil {
		rec := proto.CloneOf(s.archive(w.Team, upload.Hash))
		rec.UsedNs = s.core.ClockNs
		rec.Released = true
		s.putArchive(rec)
	}
}

// dropOldArchives drops the unused archives whose lifetime is over. Apply calls it before the
// commands of an entry, and beforeNs is the clock before that entry. It searches only when the
// clock has reached another multiple of archiveSweepInterval.
func (s *State) dropOldArchives(beforeNs int64) {
	if s.archives.Len() == 0 || beforeNs/archiveSweepInterval == s.core.ClockNs/archiveSweepInterval {
		return
	}
	inUse := s.archivesInUse()
	for _, rec := range s.archives.Values() {
		if rec.UsedNs+archiveLifetime < s.core.ClockNs && !inUse[keyOfArchive(rec)] {
			s.dropArchive(rec)
		}
	}
}

// archivesInUse returns the keys of the archives that must stay. Each kind of record that can name
// an archive must be visited here, and must call releaseArchive when it is dropped.
func (s *State) archivesInUse() map[string]bool {
	inUse := map[string]bool{}
	for w := range s.UploadWorlds() {
		inUse[archiveKey(w.Team, w.Spec.Upload.Hash)] = true
	}
	return inUse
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

// exactSize formats a number of bytes in the greatest unit that divides it.
func exactSize(n int64) string {
	unit := 0
	for n != 0 && n%1024 == 0 && unit < len(sizeUnits)-1 {
		n /= 1024
		unit++
	}
	return fmt.Sprintf("%d%s", n, sizeUnits[unit])
}
