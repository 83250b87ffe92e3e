package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
)

const addressesFile = "addresses.json"

// readAddresses returns the stored addresses. They are only hints, so a malformed file has none. An
// unreadable one is an error: it may be intact, and the node would overwrite it.
func readAddresses(dir string) (byNode map[string]string, err error) {
	text, err := readHead(filepath.Join(dir, addressesFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the addresses of the servers: %w; if that lasts, remove the file, and start with --peers or --join", err)
	}
	_ = json.Unmarshal(text, &byNode)
	return byNode, nil
}

// Addresses returns what SetAddresses has stored.
func (s *Store) Addresses() (byNode map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.addresses)
}

// SetAddresses stores the addresses of the cluster's nodes. Call it from one goroutine.
func (s *Store) SetAddresses(byNode map[string]string) error {
	if s.dir != "" {
		text, _ := json.MarshalIndent(byNode, "", "  ") // never fails for strings
		path := filepath.Join(s.dir, addressesFile)
		if err := writeSynced(path+".tmp", append(text, '\n')); err != nil {
			return fmt.Errorf("store the addresses: %w", err)
		}
		if err := renameSynced(path+".tmp", path); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addresses = maps.Clone(byNode)
	return nil
}
