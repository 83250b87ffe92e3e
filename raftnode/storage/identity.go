package storage

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
)

const (
	identityFile   = "node.json"
	identityFormat = 1
	// identityCopy tells a repair or a recovery which server this was, if identityFile is damaged. It
	// may be outdated, so no server starts from it.
	identityCopy = "node.bak"
	// checksumKey is missing from a file that a release up to v1.4.0 has written last.
	checksumKey = "checksum"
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
	// Doubt is nil unless the node may have lost its last write. It is never changed in place.
	Doubt *Doubt `json:"doubt,omitempty"`
	// Repair is zero if there was none.
	Repair Repair `json:"repair,omitzero"`
	// Electorate is never changed in place, either.
	Electorate Electorate `json:"electorate,omitzero"`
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
	s.saving.Lock()
	defer s.saving.Unlock()
	next := s.identity
	if next.Security == security {
		return nil
	}
	next.Security = security
	return s.replaceIdentity(next)
}

// SetRules stores the version of the rules, if it has grown.
func (s *Store) SetRules(version uint32) error {
	s.saving.Lock()
	defer s.saving.Unlock()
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
func loadIdentity(dir, name string) (Identity, error) {
	id, err := readIdentity(filepath.Join(dir, identityFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Identity{}, nil
	case err != nil:
		return Identity{}, err
	case id.Name != name:
		return Identity{}, fmt.Errorf("%s belongs to node %s, this node is %s: give it its own data directory", dir, id.Name, name)
	}
	return id, nil
}

// readExistingIdentity reads the identity in a directory that a node has used before.
func readExistingIdentity(dir string) (Identity, error) {
	if err := checkUsed(dir); err != nil {
		return Identity{}, err
	}
	return readIdentity(filepath.Join(dir, identityFile))
}

func readIdentity(path string) (id Identity, err error) {
	text, err := readSmall(path)
	if err != nil {
		return id, err
	}
	stored, computed := identityChecksums(text)
	switch err := json.Unmarshal(text, &id); {
	case err != nil:
		return id, newDamage(path, err)
	case stored != "" && stored != strconv.Quote(computed):
		return id, newDamage(path, errChecksum)
	case id.Format > identityFormat:
		return id, fmt.Errorf("%s has format %d, this version supports %d: run the version that wrote it, or a newer one; "+
			"if there is none, the file is damaged (runbook: damaged-files.md)", path, id.Format, identityFormat)
	case id.Format != identityFormat:
		return id, newDamage(path, errors.New("it names no format"))
	case NodeName(id.ServerID) != id.Name:
		return id, newDamage(path, fmt.Errorf("server id %q does not match node name %q", id.ServerID, id.Name))
	}
	return id, nil
}

// identityChecksums returns the checksum in a file as JSON, and that of its other keys. Those
// include keys that only a later release knows.
func identityChecksums(text []byte) (stored, computed string) {
	var keys map[string]json.RawMessage
	_ = json.Unmarshal(text, &keys) // The caller decodes the text, too.
	stored = string(keys[checksumKey])
	delete(keys, checksumKey)
	sorted, _ := json.Marshal(keys)
	return stored, fmt.Sprintf("%08x", crc32.Checksum(sorted, castagnoli))
}

func (id Identity) encode() []byte {
	text, _ := json.MarshalIndent(id, "", "  ") // never fails for these types
	_, sum := identityChecksums(text)
	return fmt.Appendf(bytes.TrimSuffix(text, []byte("\n}")), ",\n  %q: %q\n}\n", checksumKey, sum)
}

// isSaved reports whether the identity file and its copy are as save would leave them.
func (id Identity) isSaved(dir string) bool {
	text, _ := readHead(filepath.Join(dir, identityFile))
	copied, _ := readHead(filepath.Join(dir, identityCopy))
	return bytes.Equal(text, id.encode()) && bytes.Equal(text, copied)
}

// save replaces the identity file atomically.
func (id Identity) save(dir string) error {
	path := filepath.Join(dir, identityFile)
	if err := writeSynced(path+".tmp", id.encode()); err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	if err := renameSynced(path+".tmp", path); err != nil {
		return err
	}
	if file, err := openFile(filepath.Join(dir, identityCopy), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600); err == nil {
		_, _ = file.Write(id.encode()) // The next start tries again.
		_ = file.Close()
	}
	return nil
}
