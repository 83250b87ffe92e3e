package storage

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
)

const (
	identityFile   = "node.json"
	identityFormat = 1
	// A server id is the name of the node, a hyphen, and serverIDDigits random hexadecimal digits.
	serverIDDigits  = 8
	clusterIDDigits = 16
)

// Identity names a node, its server and its cluster. A node whose data directory was replaced keeps
// its name, but is another server.
type Identity struct {
	Format   int    `json:"format"`
	Name     string `json:"name"`
	ServerID string `json:"server_id"`
	// ClusterID is empty until the node has joined a cluster, and never changes after that.
	ClusterID string `json:"cluster_id,omitempty"`
	// Bootstrap lists the servers of the first configuration until the log contains it.
	Bootstrap []string `json:"bootstrap,omitempty"`
	// Security binds the node only once it is in a cluster.
	Security Security `json:"security,omitzero"`
	// Rules is the version of the state machine's rules that the node has reached; 0 for the first.
	Rules uint32 `json:"rules,omitempty"`
}

// Security has the fields of musterv1.Security that a node needs before it has read its log.
type Security struct {
	Secured     bool   `json:"secured,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"`
	Previous    string `json:"previous,omitempty"`
	Number      uint64 `json:"number,omitempty"`
}

// IsSecured reports whether the node belongs to a cluster that refuses plain connections.
func (id Identity) IsSecured() bool { return id.ClusterID != "" && id.Security.Secured }

// SetSecurity stores the Security of the node, if it has changed.
func (s *Store) SetSecurity(security Security) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.identity
	if next.Security == security {
		return nil
	}
	next.Security = security
	return s.replaceIdentity(next)
}

// SetRules stores the version of the rules, if it has grown.
func (s *Store) SetRules(version uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.identity
	if version <= max(next.Rules, 1) {
		return nil
	}
	next.Rules = version
	return s.replaceIdentity(next)
}

var nodeName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`) })

// CheckName returns an error if a node cannot have this name.
func CheckName(name string) error {
	if !nodeName().MatchString(name) {
		return fmt.Errorf("node name %q: use 1 to 63 letters, digits, '.', '_' or '-', a letter or digit first", name)
	}
	return nil
}

// NodeName returns the name of the node in a server id.
func NodeName(serverID string) string {
	if n := len(serverID) - serverIDDigits - 1; n > 0 && serverID[n] == '-' {
		return serverID[:n]
	}
	return serverID
}

// NewClusterID returns a random cluster id.
func NewClusterID() string { return randomHex(clusterIDDigits) }

func newIdentity(name string) Identity {
	return Identity{Format: identityFormat, Name: name, ServerID: name + "-" + randomHex(serverIDDigits)}
}

func randomHex(digits int) string {
	b := make([]byte, digits/2)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// loadIdentity reads the identity of the node with that name. It is zero in a new directory.
func loadIdentity(dir, name string) (id Identity, err error) {
	path := filepath.Join(dir, identityFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, nil
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read identity: %w", err)
	}
	if err := json.Unmarshal(b, &id); err != nil {
		return Identity{}, fmt.Errorf("%s is damaged: %w", path, err)
	}
	switch {
	case id.Format != identityFormat:
		return Identity{}, fmt.Errorf("%s has format %d, this version supports %d: run the version that wrote it, or a newer one",
			path, id.Format, identityFormat)
	case NodeName(id.ServerID) != id.Name:
		return Identity{}, fmt.Errorf("%s is damaged: server id %q does not match node name %q", path, id.ServerID, id.Name)
	case id.Name != name:
		return Identity{}, fmt.Errorf("%s belongs to node %s, this node is %s: give it its own data directory", dir, id.Name, name)
	}
	return id, nil
}

// save replaces the identity file atomically.
func (id Identity) save(dir string) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return fmt.Errorf("encode identity: %w", err)
	}
	path := filepath.Join(dir, identityFile)
	if err := writeSynced(path+".tmp", append(b, '\n')); err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	return renameSynced(path+".tmp", path)
}

// writeSynced writes a file and waits until its content is on disk.
func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// renameSynced renames a file or directory and waits until the new name is on disk.
func renameSynced(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return fmt.Errorf("sync the directory of %s: %w", to, err)
	}
	if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
		return fmt.Errorf("sync the directory of %s: %w", to, err)
	}
	return nil
}
