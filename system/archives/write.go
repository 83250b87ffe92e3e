package archives

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// roomAge is the time after which Config.Room includes what was written.
	roomAge = 2 * time.Second
	// CopyTimeout limits the copying of an upload to a majority.
	CopyTimeout = 5 * time.Minute
)

// Receive stores an upload on this server, and calls commit. check must read the content to its
// end, and verify size and hash. If commit refuses the archive for good, a new copy is deleted.
func (s *Service) Receive(a *musterv1.Archive, content io.Reader, check func(io.Reader, *musterv1.Archive) error, commit func() error) error {
	isNew := !s.has(a)
	if err := s.write(a, content, check); err != nil {
		return err
	}
	err := commit()
	switch reasonOf(err) {
	case musterv1.Reason_REASON_DISK, musterv1.Reason_REASON_CONTRADICTS, musterv1.Reason_REASON_INVALID:
		var records []*musterv1.ArchiveRecord
		s.cfg.Read(func(st *fsm.State) { records = st.Archives() })
		if isNew && recorded(records)[Hash(a.Hash)] == nil {
			s.remove(Hash(a.Hash))
		}
	}
	return err
}

// write stores a copy if check accepts it.
func (s *Service) write(a *musterv1.Archive, content io.Reader, check func(io.Reader, *musterv1.Archive) error) (err error) {
	size := int64(a.Bytes)
	room := s.cfg.Room() - s.reserved.Add(size)
	defer func() {
		if err != nil {
			s.reserved.Add(-size)
		} else {
			time.AfterFunc(roomAge, func() { s.reserved.Add(-size) })
		}
	}()
	if room < 0 {
		return s.errDisk(fmt.Errorf("its %.1f MiB would leave less than --min-free", float64(size)/(1<<20)))
	}
	draft, err := s.cfg.Store.Create()
	if err != nil {
		return s.errDisk(err)
	}
	defer draft.Discard()
	if err := check(io.TeeReader(content, guardedDraft{s, draft}), a); err != nil {
		return err
	}
	s.update(Hash(a.Hash), (*note).want) // first, so that upkeep does not delete it as an old copy
	if err := draft.Commit(Hash(a.Hash)); err != nil {
		return s.errDisk(err)
	}
	s.update(Hash(a.Hash), func(n *note) { n.want(); n.checked = time.Now() })
	return nil
}

// guardedDraft fails when something else has taken the room meanwhile.
type guardedDraft struct {
	s     *Service
	draft Draft
}

func (d guardedDraft) Write(p []byte) (int, error) {
	if d.s.cfg.Room() < 0 {
		return 0, d.s.errDisk(errors.New("less than --min-free is left"))
	}
	n, err := d.draft.Write(p)
	if err != nil {
		return n, d.s.errDisk(err)
	}
	return n, nil
}

func (s *Service) errDisk(cause error) error {
	return refuse(musterv1.Reason_REASON_DISK, "the disk of server %s cannot take the upload: %v; ask an administrator to free space there",
		s.cfg.Name, cause)
}

// Copy returns when this server has an archive, which it fetches from source if it must. The fetch
// goes on if ctx ends, since the leader waits only for a majority.
func (s *Service) Copy(ctx context.Context, a *musterv1.Archive, source string) error {
	done := make(chan error, 1)
	if !s.start(func() { done <- s.fetch(a, source) }) {
		return s.errStopping()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// fetch copies an archive from another server, unless this one has it.
func (s *Service) fetch(a *musterv1.Archive, source string) error {
	leave, err := s.turns.Enter(s.ctx, "fetch "+string(a.Hash), 1, 1)
	if err != nil {
		return s.errStopping()
	}
	defer leave()
	if s.has(a) {
		s.update(Hash(a.Hash), (*note).want)
		return nil
	}
	return s.peers.Read(s.ctx, source, a, func(content io.Reader) error { return s.write(a, content, checkHash) })
}

var errDamaged = errors.New("the content does not match its hash")

// checkHash verifies the size and the hash of a copy.
func checkHash(content io.Reader, a *musterv1.Archive) error {
	sum := sha256.New()
	n, err := io.Copy(sum, io.LimitReader(content, int64(a.Bytes)+1))
	if err == nil && (uint64(n) != a.Bytes || Hash(sum.Sum(nil)) != Hash(a.Hash)) {
		return errDamaged
	}
	return err
}

// remove deletes a copy. After an error the next upkeep finds it again.
func (s *Service) remove(h Hash) {
	if err := s.cfg.Store.Remove(h); err != nil {
		s.cfg.Logger.Warn("cannot delete an archive", "hash", fmt.Sprintf("%x", h), "error", err)
	}
}
