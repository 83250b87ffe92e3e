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

func archiveKey(team string, hash []byte) string { return team + "\x00" + string(hash) }

func keyOfArchive(rec *musterv1.ArchiveRecord) string { return archiveKey(rec.Team, rec.Archive.Hash) }

// archive returns the record of a team's archive; nil if there is none.
func (s *State) archive(team string, hash []byte) *musterv1.ArchiveRecord {
	rec, _ := s.archives.Get(archiveKey(team, hash))
	return rec
}

// ArchiveOf returns the archive of a world; nil if it has no upload.
func (s *State) ArchiveOf(w *musterv1.WorldRecord) *musterv1.Archive {
	if w.GetSpec().GetUpload() == nil {
		return nil
	}
	return s.archive(w.Team, w.Spec.Upload.Hash).GetArchive()
}

// Archives returns the records of all archives.
func (s *State) Archives() []*musterv1.ArchiveRecord { return s.archives.Values() }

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

func (s *State) putArchive(rec *musterv1.ArchiveRecord) {
	s.archives.Set(keyOfArchive(rec), rec)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Archive{Archive: rec}})
}

func (s *State) dropArchive(rec *musterv1.ArchiveRecord) {
	s.archives.Delete(keyOfArchive(rec))
	s.entry.digest.dropped("archive", rec)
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

func (s *State) loadArchive(rec *musterv1.ArchiveRecord) error {
	isBounded := len(rec.Uploaders) <= maxUploaders && fits(rec, (maxUploaders+1)*2*MaxName) && s.arePast(rec.UsedNs)
	if !isBounded || ValidateArchive(rec.Archive) != nil || s.archives.Len() == maxArchives {
		return fmt.Errorf("%w: the record of an archive: %w", ErrStateFile, errBounds)
	}
	s.archives.Set(keyOfArchive(rec), rec)
	return nil
}
