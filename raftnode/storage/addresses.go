package storage

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

const addressesFile = "addresses.json"

// Addresses returns what SetAddresses has stored. They are only hints, so a damaged file has none.
func (s *Store) Addresses() (byNode map[string]string) {
	s.mu.Lock()
	text := s.addresses
	s.mu.Unlock()
	if s.dir != "" {
		text, _ = os.ReadFile(filepath.Join(s.dir, addressesFile))
	}
	_ = json.Unmarshal(text, &byNode)
	return byNode
}

// SetAddresses stores the addresses of the cluster's nodes. Call it from one goroutine.
func (s *Store) SetAddresses(byNode map[string]string) error {
	text, _ := json.MarshalIndent(byNode, "", "  ") // never fails for strings
	if s.dir == "" {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.addresses = text
		return nil
	}
	path := filepath.Join(s.dir, addressesFile)
	if err := writeSynced(path+".tmp", append(text, '\n')); err != nil {
		return fmt.Errorf("store the addresses: %w", err)
	}
	return renameSynced(path+".tmp", path)
}
