package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// A node in doubt must hear from the voters, but its log may have lost the entries that name them.
// So the identity keeps them, too. A voter is recorded before the log gets its configuration, and
// is forgotten only when a later configuration, which gives it no vote, is known to be committed.
//
// For example, entry 20 has the voters n1, n2 and n3, and entry 30 removes n3. The electorate has
// all three until it learns that entry 30, or one after it, is committed. If a new leader
// overwrites entry 30 instead, n3 stays.

// Electorate is the set of servers that may have a vote. Its methods return copies.
type Electorate struct {
	// Committed is the last entry that is known to be committed.
	Committed Position `json:"committed"`
	// Voters maps each server id to the last entry at which it was seen with a vote.
	Voters map[string]Position `json:"voters"`
}

// With adds the voters of a log that ends at a position. It ignores a log that ends before a
// committed entry, since that log's configuration is outdated or will never be committed.
func (e Electorate) With(at Position, voters []string) Electorate {
	if len(voters) == 0 || at.Compare(e.Committed) < 0 {
		return e
	}
	next := Electorate{Committed: e.Committed, Voters: map[string]Position{}}
	maps.Copy(next.Voters, e.Voters)
	for _, id := range voters {
		if at.Compare(next.Voters[id]) > 0 {
			next.Voters[id] = at
		}
	}
	return next
}

// WithCommitted adds the voters as of a committed entry, and drops those last seen before it.
func (e Electorate) WithCommitted(at Position, voters []string) Electorate {
	if len(voters) == 0 || at.Compare(e.Committed) <= 0 {
		return e
	}
	next := e.With(at, voters)
	next.Committed = at
	maps.DeleteFunc(next.Voters, func(_ string, seen Position) bool { return seen.Compare(at) < 0 })
	return next
}

// WithSnapshot is WithCommitted for the description of a snapshot, or of an applied state.
func (e Electorate) WithSnapshot(m raft.SnapshotMeta) Electorate {
	return e.WithCommitted(Position{m.Term, m.Index}, votersOf(m.Configuration))
}

// IDs returns the sorted server ids.
func (e Electorate) IDs() []string { return slices.Sorted(maps.Keys(e.Voters)) }

func (e Electorate) withEntry(l *raft.Log) Electorate {
	return e.With(Position{l.Term, l.Index}, votersOf(raft.DecodeConfiguration(l.Data)))
}

func votersOf(c raft.Configuration) (ids []string) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

// AnyServerOf returns what stands in an Electorate for a node whose server id is unknown.
func AnyServerOf(node string) string { return node + "-" + strings.Repeat("?", serverIDDigits) }

// ChangeElectorate stores the result of change, if that differs.
func (s *Store) ChangeElectorate(change func(Electorate) Electorate) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	next := s.identity
	next.Electorate = change(s.identity.Electorate)
	if next.Electorate.Committed == s.identity.Electorate.Committed && maps.Equal(next.Electorate.Voters, s.identity.Electorate.Voters) {
		return nil
	}
	return s.replaceIdentity(next)
}

// recordVoters precedes each write of entries.
func (s *Store) recordVoters(logs []*raft.Log) error {
	if !slices.ContainsFunc(logs, isConfiguration) {
		return nil
	}
	return s.ChangeElectorate(func(e Electorate) Electorate {
		for _, l := range logs {
			if isConfiguration(l) {
				e = e.withEntry(l)
			}
		}
		return e
	})
}

func isConfiguration(l *raft.Log) bool { return l.Type == raft.LogConfiguration }

// readElectorate adds what the snapshot and the log say to the electorate, at a start. Releases up
// to v1.5.0 store none, and those up to v1.4.0 leave a stored one stale.
func (s *Store) readElectorate(configurations []*raft.Log, isStale bool) error {
	snapshot, _ := s.snapshots.newest()
	_, last := s.files.bounds()
	committed, err := knownCommitted(s.backend, snapshot.Index, last)
	if err != nil {
		return err
	}
	if n := len(configurations); n > 1 { // A leader changes the members only after the last change is committed.
		committed = max(committed, configurations[n-2].Index)
	}
	e, inForce, latest := s.identity.Electorate, snapshot, snapshot.Configuration
	for _, l := range configurations {
		if l.Index <= snapshot.Index {
			continue
		}
		e, latest = e.withEntry(l), raft.DecodeConfiguration(l.Data)
		if l.Index <= committed {
			inForce.Configuration = latest
		}
	}
	if committed > snapshot.Index {
		inForce.Index = committed
		if inForce.Term, err = lastTerm(s.backend, snapshot, committed); err != nil {
			return fmt.Errorf("find the voters: %w", err)
		}
	}
	e = e.WithSnapshot(inForce)
	wasRecorded := len(s.identity.Electorate.Voters) > 0 && !isStale
	if !wasRecorded && s.identity.Doubt != nil {
		index, term, err := s.LastEntry()
		if err != nil {
			return err
		}
		e = e.With(Position{term, index + 1}, s.identity.Doubt.possibleVoters(s.identity.Name, latest))
	}
	s.identity.Electorate = e
	return nil
}

// possibleVoters returns the nodes to which the lost writes may have given a vote, for a directory
// without an electorate. If only one write is lost, a non-voter stays one: a leader writes a
// promotion alone, and a follower learns of it from that leader.
func (d *Doubt) possibleVoters(self string, latest raft.Configuration) (ids []string) {
	for node := range d.Known.Addresses {
		i := slices.IndexFunc(latest.Servers, func(s raft.Server) bool { return NodeName(string(s.ID)) == node })
		isMember := i >= 0
		mayBePromoted := isMember && latest.Servers[i].Suffrage != raft.Voter && d.Known.MayLackMore
		if node != self && (!isMember || mayBePromoted) {
			ids = append(ids, AnyServerOf(node))
		}
	}
	return ids
}
