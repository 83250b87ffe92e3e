package storage

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// ErrOtherCluster means that the node belongs to another cluster already.
var ErrOtherCluster = errors.New("this node belongs to another cluster")

// Identity returns the node's identity.
func (s *Store) Identity() Identity {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.identity
}

// Adopt stores the id of the cluster that the node belongs to from now on. It fails with
// ErrOtherCluster if the node belongs to another one.
func (s *Store) Adopt(clusterID string) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.identity.ClusterID == clusterID {
		return nil
	}
	return s.enter(clusterID, nil)
}

// PrepareBootstrap is Adopt for the node that creates the cluster. It also stores the server ids of
// the first configuration, for Bootstrap.
func (s *Store) PrepareBootstrap(clusterID string, servers []string) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	return s.enter(clusterID, servers)
}

func (s *Store) enter(clusterID string, bootstrap []string) error {
	if have := s.identity.ClusterID; have != "" && have != clusterID {
		return fmt.Errorf("%w: %s", ErrOtherCluster, have)
	}
	// The log goes first: with only that id stored, the node still counts as empty.
	if err := s.backend.Set(clusterKey, []byte(clusterID)); err != nil {
		return fmt.Errorf("store the cluster id: %w", err)
	}
	next := s.identity
	next.ClusterID, next.Bootstrap = clusterID, bootstrap
	return s.replaceIdentity(next)
}

// Bootstrap writes the prepared configuration into an empty log. After a crash it can be repeated.
func (s *Store) Bootstrap() error {
	last, err := s.cache.LastIndex()
	if err == nil && last == 0 {
		err = s.writeConfiguration(s.Identity().Bootstrap)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return s.changeIdentity(func(id *Identity) { id.Bootstrap = nil })
}

func (s *Store) writeConfiguration(servers []string) error {
	var c raft.Configuration
	for _, id := range servers {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	if err := s.votes.SetUint64(currentTermKey, 1); err != nil {
		return err
	}
	return s.cache.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)})
}

func (s *Store) changeIdentity(change func(*Identity)) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	next := s.identity
	change(&next)
	return s.replaceIdentity(next)
}

// replaceIdentity is called with saving held.
func (s *Store) replaceIdentity(next Identity) error {
	if s.dir != "" {
		if err := next.save(s.dir); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.identity = next
	return nil
}
