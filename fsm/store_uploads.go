package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// State.archives has the records of uploaded archives, which rules_access_uploads.go explains. The
// key is the team and the hash, so two teams that upload the same content have a record each.

func archiveKey(team string, hash []byte) string { return team + "\x00" + string(hash) }

func keyOfArchive(rec *musterv1.ArchiveRecord) string { return archiveKey(rec.Team, rec.Archive.Hash) }

// archive returns the record of a team's archive; nil if there is none.
func (s *State) archive(team string, hash []byte) *musterv1.ArchiveRecord {
	rec, _ := s.archives.Get(archiveKey(team, hash))
	return rec
}

func (s *State) putArchive(rec *musterv1.ArchiveRecord) {
	s.archives.Set(keyOfArchive(rec), rec)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Archive{Archive: rec}})
}

func (s *State) dropArchive(rec *musterv1.ArchiveRecord) {
	s.archives.Delete(keyOfArchive(rec))
	s.entry.digest.dropped("archive", rec)
}

// loadArchive adds a record from a file, unless the record is out of bounds or the table is full.
func (s *State) loadArchive(rec *musterv1.ArchiveRecord) error {
	isBounded := len(rec.Uploaders) <= maxUploaders && fits(rec, (maxUploaders+1)*2*MaxName) && s.arePast(rec.UsedNs)
	if !isBounded || ValidateArchive(rec.Archive) != nil || s.archives.Len() == maxArchives {
		return fmt.Errorf("%w: the record of an archive: %w", ErrStateFile, errBounds)
	}
	s.archives.Set(keyOfArchive(rec), rec)
	return nil
}
