package archives

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/system"
)

// trustFactor times as long as its check has taken, a copy is served without another one. So a
// thousand hosts that read one archive cause few checks.
const trustFactor = 20

// has reports whether this server has a copy of the right size.
func (s *Service) has(a *musterv1.Archive) bool {
	content, err := s.cfg.Store.Open(Hash(a.Hash))
	if err != nil {
		return false
	}
	defer content.Close()
	return uint64(content.Size()) == a.Bytes
}

// Held returns the copies of this server: all, or only a if that is not nil.
func (s *Service) Held(a *musterv1.Archive) ([]Hash, error) {
	switch {
	case a == nil:
		return s.cfg.Store.List()
	case s.has(a):
		return []Hash{Hash(a.Hash)}, nil
	}
	return nil, nil
}

// Open returns this server's copy after it has verified it. A damaged one is deleted, and upkeep
// fetches it again.
func (s *Service) Open(ctx context.Context, a *musterv1.Archive) (Content, error) {
	h := Hash(a.Hash)
	leave, err := s.turns.Enter(ctx, "check "+string(a.Hash), 1, 1)
	if err != nil {
		return nil, err
	}
	defer leave()
	content, err := s.cfg.Store.Open(h)
	if err != nil {
		s.hurry()
		return nil, refuse(musterv1.Reason_REASON_NOT_SERVING, "server %s has no copy of the upload", s.cfg.Name)
	}
	began, isTrusted := time.Now(), false
	s.update(h, func(n *note) { isTrusted = began.Before(n.trusted) })
	if isTrusted {
		return content, nil
	}
	// The size is that of the copy, so that a wrong one in a request deletes nothing.
	// Omits UnpackedBytes: checkHash does not read it.
	own := &musterv1.Archive{Hash: a.Hash, Bytes: uint64(content.Size())}
	if err := checkHash(io.NewSectionReader(content, 0, content.Size()), own); err != nil {
		_ = content.Close()
		s.cfg.Logger.Error("an archive is damaged, and is fetched again; check the disk", "hash", fmt.Sprintf("%x", h), "error", err)
		s.remove(h)
		s.update(h, func(*note) { s.stats.Damaged++ })
		s.hurry()
		return nil, refuse(musterv1.Reason_REASON_NOT_SERVING, "the copy of the upload on server %s was damaged", s.cfg.Name)
	}
	s.update(h, func(n *note) { n.checked, n.trusted = time.Now(), time.Now().Add(trustFactor*time.Since(began)) })
	return content, nil
}

// Serve is Open for a host or a user. If this server has no copy, the refusal reports whether
// another one may.
func (s *Service) Serve(ctx context.Context, a *musterv1.Archive) (Content, error) {
	content, err := s.Open(ctx, a)
	if reasonOf(err) != musterv1.Reason_REASON_NOT_SERVING {
		return content, err
	}
	all, _ := s.servers()
	if held := s.survey(ctx, all, a); !slices.Contains(all, s.cfg.Name) || len(held) < len(all) || held.count(Hash(a.Hash), all) > 0 {
		return nil, err
	}
	return nil, system.Refused{Refusal: &musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_FOUND, Field: "archive",
		Message: "no server has the upload, as after a restore on new disks; submit the directory again",
	}}
}
