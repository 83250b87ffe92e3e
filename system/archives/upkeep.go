package archives

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

const (
	upkeepInterval = 5 * time.Second
	// upkeepPause separates two rounds, however often reads ask for one.
	upkeepPause = 500 * time.Millisecond
	// unrecordedFor is how long a copy stays without a record. It exceeds CopyTimeout, during which a
	// new one has none.
	unrecordedFor = 2 * CopyTimeout
	// strayFor is the same for a copy that may belong to a state that is yet to be restored.
	strayFor = 24 * time.Hour
	// checkInterval is the time after which a copy that was not read is verified again.
	checkInterval = 24 * time.Hour
)

// hurry begins the next upkeep early.
func (s *Service) hurry() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *Service) keepUp() {
	for s.ctx.Err() == nil {
		select {
		case <-s.ctx.Done():
		case <-time.After(clock.UntilNext(upkeepInterval)):
			s.upkeep()
		case <-s.wake:
			s.upkeep()
			clock.Sleep(s.ctx, upkeepPause)
		}
	}
}

// inventory is what the state and the store have at one moment.
type inventory struct {
	wanted       map[Hash]*musterv1.Archive
	held         map[Hash]bool
	restoreEpoch uint64
	isUnused     bool // the state has never had a world, so it may still be restored
	isCurrent    bool
}

// upkeep makes the copies of this server agree with its state.
func (s *Service) upkeep() {
	now := inventory{isCurrent: s.cfg.IsCurrent(), held: map[Hash]bool{}}
	var records []*musterv1.ArchiveRecord
	var bytes, space uint64
	s.cfg.Read(func(st *fsm.State) {
		records, space, now.restoreEpoch, now.isUnused = st.Archives(), st.UploadSpace(), st.RestoreEpoch(), st.Unused()
	})
	now.wanted = recorded(records)
	hashes, err := s.cfg.Store.List()
	for _, h := range hashes {
		now.held[h] = true
	}
	missing := maps.Clone(now.wanted)
	maps.DeleteFunc(missing, func(h Hash, _ *musterv1.Archive) bool { return now.held[h] })
	if err == nil {
		obsolete, unchecked := s.review(now)
		for _, h := range obsolete {
			s.removeObsolete(h)
		}
		s.scrub(unchecked)
		err = s.fetchAll(missing)
	}
	for _, rec := range records {
		bytes += rec.Archive.Bytes
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Archives, s.stats.Bytes, s.stats.Space, s.stats.Missing, s.stats.Problem = len(records), bytes, space, len(missing), ""
	if err != nil && len(missing) > 0 {
		s.stats.Problem = err.Error()
	}
}

// review updates the notes. It returns the copies to delete, and one to verify if any is due.
func (s *Service) review(now inventory) (obsolete []Hash, unchecked *musterv1.Archive) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.notes, func(h Hash, n *note) bool { return !now.held[h] && time.Since(n.wanted) > unrecordedFor })
	isRestored := now.restoreEpoch != s.restoreEpoch
	s.restoreEpoch = now.restoreEpoch
	for h := range now.held {
		switch n := s.noteOf(h); {
		case now.wanted[h] != nil:
			if n.want(); time.Since(n.checked) > checkInterval {
				unchecked = now.wanted[h]
			}
		case isRestored: // it may have been the wrong file
			n.wanted, n.stray = time.Now(), true
		case !now.isCurrent, now.isUnused && n.stray:
			n.wanted = time.Now()
		case n.isObsolete():
			obsolete = append(obsolete, h)
		}
	}
	return obsolete, unchecked
}

func (n *note) isObsolete() bool {
	if n.stray {
		return time.Since(n.wanted) > strayFor
	}
	return time.Since(n.wanted) > unrecordedFor
}

// removeObsolete deletes a copy, unless a new upload has just counted on it.
func (s *Service) removeObsolete(h Hash) {
	leave, err := s.turns.Enter(s.ctx, "fetch "+string(h[:]), 1, 1)
	if err != nil {
		return
	}
	defer leave()
	var isObsolete bool
	if s.update(h, func(n *note) { isObsolete = n.isObsolete() }); isObsolete {
		s.remove(h)
	}
}

// scrub verifies a copy, which may be nil.
func (s *Service) scrub(a *musterv1.Archive) {
	if a == nil {
		return
	}
	if content, err := s.Open(s.ctx, a); err == nil {
		_ = content.Close()
	}
}

// fetchAll copies archives from the servers that have them, and deletes them from missing. It
// returns the last failure.
func (s *Service) fetchAll(missing map[Hash]*musterv1.Archive) (failure error) {
	if len(missing) == 0 {
		return nil
	}
	others, _ := s.servers()
	others = slices.DeleteFunc(others, func(server string) bool { return server == s.cfg.Name })
	held := s.survey(s.ctx, others, nil)
	for h, a := range missing {
		rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
		for _, source := range others {
			if !held[source][h] {
				continue
			}
			err := s.fetch(a, source)
			if err == nil {
				delete(missing, h)
				break
			}
			failure = err
			s.cfg.Logger.Debug("cannot fetch an archive", "hash", fmt.Sprintf("%x", h), "source", source, "error", err)
			if reasonOf(err) == 0 { // it does not answer, and each further attempt would wait for it
				delete(held, source)
			}
		}
	}
	return failure
}
