package archives

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

const (
	censusInterval = 10 * time.Second
	// removalPause separates two attempts to remove a server while archives are copied.
	removalPause = 500 * time.Millisecond
)

// copiesByServer has the copies of each server that has answered.
type copiesByServer map[string]map[Hash]bool

// count returns how many of some servers have a copy.
func (all copiesByServer) count(h Hash, servers []string) (n int) {
	for _, server := range servers {
		if all[server][h] {
			n++
		}
	}
	return n
}

// survey queries servers for their copies: all, or only a if that is not nil.
func (s *Service) survey(ctx context.Context, servers []string, a *musterv1.Archive) copiesByServer {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var mu sync.Mutex
	var queries sync.WaitGroup
	all := copiesByServer{}
	for _, server := range servers {
		queries.Go(func() {
			hashes, err := s.heldBy(ctx, server, a)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			all[server] = make(map[Hash]bool, len(hashes))
			for _, h := range hashes {
				all[server][h] = true
			}
		})
	}
	queries.Wait()
	return all
}

// Census names the worlds whose uploads are in danger, the living ones first. A server that does
// not answer counts as one without copies.
type Census struct {
	// Short are those whose upload is on some server, but not on a majority of the voters.
	Short []string
	// Lost are those whose upload is on none.
	Lost []string
}

// Census counts the copies now.
func (s *Service) Census(ctx context.Context) (c Census) {
	var worlds []*musterv1.WorldRecord
	s.cfg.Read(func(st *fsm.State) { worlds = slices.Collect(st.UploadWorlds()) })
	if len(worlds) == 0 {
		return c
	}
	all, voters := s.servers()
	held, named := s.survey(ctx, all, nil), map[string]bool{}
	for _, w := range worlds {
		switch h := Hash(w.Spec.Upload.Hash); {
		case named[w.World] || held.count(h, voters) >= majorityOf(voters):
			continue
		case held.count(h, all) == 0:
			c.Lost = append(c.Lost, w.World)
		default:
			c.Short = append(c.Short, w.World)
		}
		named[w.World] = true
	}
	return c
}

func (s *Service) recordCensus() {
	var c Census
	if s.cfg.Leads() && s.Stats().Archives > 0 {
		c = s.Census(s.ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Census = c
}

var errUncopied = errors.New("the remaining servers do not have all uploads yet")

// GuardRemoval refuses to remove a server unless a majority of the remaining voters has each
// archive. live are the servers that answer. An archive that none of them has is no obstacle, since
// waiting would not bring it back. No archive is recorded until done is called.
func (s *Service) GuardRemoval(ctx context.Context, remaining, live []string) (done func(), err error) {
	if err := s.changing.Acquire(ctx, maxCommits); err != nil {
		return nil, err
	}
	done = func() { s.changing.Release(maxCommits) }
	if err := s.checkRemoval(ctx, remaining, live); err != nil {
		done()
		return nil, err
	}
	return done, nil
}

func (s *Service) checkRemoval(ctx context.Context, remaining, live []string) error {
	var records []*musterv1.ArchiveRecord
	if s.cfg.Read(func(st *fsm.State) { records = st.Archives() }); len(records) == 0 {
		return nil
	}
	held, short, lacking := s.survey(ctx, live, nil), 0, map[string]bool{}
	for h := range recorded(records) {
		isLost := len(held) == len(live) && held.count(h, live) == 0
		if isLost || held.count(h, remaining) >= majorityOf(remaining) {
			continue
		}
		short++
		for _, server := range remaining {
			lacking[server] = lacking[server] || !held[server][h]
		}
	}
	if short == 0 {
		return nil
	}
	names := slices.DeleteFunc(slices.Clone(remaining), func(server string) bool { return !lacking[server] })
	return fmt.Errorf("%w: %d would not be on a majority of them; check the disks of %s with `muster status`, and try again",
		errUncopied, short, strings.Join(names, " and "))
}

// AwaitCopies repeats the removal of a server while GuardRemoval refuses it, until ctx ends.
func AwaitCopies(ctx context.Context, remove func() error) error {
	err := remove()
	for errors.Is(err, errUncopied) && clock.Sleep(ctx, removalPause) {
		if next := remove(); next == nil || ctx.Err() == nil { // one that ctx has cut short does not say why
			err = next
		}
	}
	return err
}
