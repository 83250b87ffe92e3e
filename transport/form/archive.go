package form

import (
	"cmp"
	"crypto/sha256"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Archive checks the description of an archive.
func Archive(a *musterv1.Archive) error { return wrap("archive", fsm.ValidateArchive(a)) }

func archiveRequest(m proto.Message) error {
	switch m := m.(type) {
	case *musterv1.FindArchiveRequest:
		if len(m.GetHash()) > 0 {
			return hash("hash", m.GetHash())
		}
	case *musterv1.DownloadArchiveRequest:
		return world("world", m.GetWorld())
	case *musterv1.HeldArchivesRequest:
		if m.GetArchive() != nil {
			return Archive(m.GetArchive())
		}
	case *musterv1.ReadArchiveRequest:
		return Archive(m.GetArchive())
	case *musterv1.CopyArchiveRequest:
		return cmp.Or(Archive(m.GetArchive()), text("source", m.GetSource(), maxName))
	case *musterv1.CommitArchiveRequest:
		return cmp.Or(Archive(m.GetArchive()), text("source", m.GetSource(), maxName))
	}
	return nil
}

func upload(spec *musterv1.WorldSpec) error {
	switch {
	case spec.GetUpload() == nil:
		return nil
	case spec.GetExec() == nil:
		return Invalid("spec.upload", "only a world with a program can have an upload")
	}
	return hash("spec.upload.hash", spec.GetUpload().GetHash())
}

func hash(field string, h []byte) error {
	if len(h) != sha256.Size {
		return Invalid(field, "%d bytes: give the %d bytes of a SHA-256", len(h), sha256.Size)
	}
	return nil
}
