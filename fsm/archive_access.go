package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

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
