package tlsconf

import (
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/transport/smallfile"
)

// reloadInterval is the least time between two reads of a file.
const reloadInterval = time.Second

// Keyring has the secrets of a process, the oldest first. The nil Keyring has none. Safe for
// concurrent use.
type Keyring struct {
	path string // empty: the secrets never change

	mu                sync.Mutex
	secrets           []*Secret
	text              string // of the file
	read              time.Time
	problem           error       // of the last read
	current, previous Fingerprint // see Use
	issued            map[issue]*tls.Certificate
}

// issue is what distinguishes the certificates of a Keyring.
type issue struct {
	name         Name
	by, previous *Secret
}

// NewKeyring returns a Keyring with fixed secrets.
func NewKeyring(secrets ...*Secret) *Keyring { return &Keyring{secrets: secrets} }

// FileKeyring returns a Keyring that follows a file, which need not exist yet. See Reload.
func FileKeyring(path string) *Keyring { return &Keyring{path: path} }

// Path returns the file of the secrets; empty if there is none.
func (k *Keyring) Path() string { return k.path }

// Reload reads the file again, at most once a second after it was read successfully. After an error
// the Keyring stays as it was. It also keeps the secrets in use if the file has lost them.
func (k *Keyring) Reload() error {
	if k == nil || k.path == "" {
		return nil
	}
	k.mu.Lock()
	if len(k.secrets) > 0 && time.Since(k.read) < reloadInterval {
		defer k.mu.Unlock()
		return k.problem
	}
	k.read = time.Now()
	loaded := len(k.secrets) > 0
	k.mu.Unlock()
	if loaded && smallfile.IsPipe(k.path) {
		return nil
	}
	text, err := ReadPrivate(k.path) // without the lock: handshakes must not wait for a disk
	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil && (text != k.text || text == "") {
		err = k.replace(text)
	}
	k.problem = err
	return err
}

// Problem returns the error of the last Reload.
func (k *Keyring) Problem() error {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.problem
}

// replace is called with mu held.
func (k *Keyring) replace(text string) error {
	secrets, err := ParseSecrets(text)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w", k.path, err)
	}
	for _, f := range []Fingerprint{k.current, k.previous} {
		if indexOf(k.secrets, f) >= 0 && indexOf(secrets, f) < 0 {
			return fmt.Errorf("cannot use %s: it lacks the secret %s, which is in use; add that secret back to the file", k.path, Short(f))
		}
	}
	k.secrets, k.text, k.issued = secrets, text, nil
	return nil
}

func indexOf(secrets []*Secret, f Fingerprint) int {
	return slices.IndexFunc(secrets, func(s *Secret) bool { return s.fingerprint == f })
}

// Use selects the current secret, and the previous one of a rotation, which may be empty. Other
// secrets above the current one are retired. It returns false, and changes nothing, if the current
// one is missing. Before Use, the last secret is current and none is retired.
func (k *Keyring) Use(current, previous Fingerprint) bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if indexOf(k.secrets, current) < 0 {
		return false
	}
	k.current, k.previous = current, previous
	return true
}

// Trusted returns the secrets that are not retired, the oldest first. Those below the current one
// are among them, since other nodes may have rotated already.
func (k *Keyring) Trusted() []*Secret {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	from := max(indexOf(k.secrets, k.current), 0)
	if i := indexOf(k.secrets[:from], k.previous); i >= 0 {
		return slices.Concat(k.secrets[i:i+1], k.secrets[from:])
	}
	return k.secrets[from:]
}

// Fingerprints returns those of the trusted secrets.
func (k *Keyring) Fingerprints() (all []Fingerprint) {
	for _, s := range k.Trusted() {
		all = append(all, s.fingerprint)
	}
	return all
}

// Find returns a trusted secret, or nil.
func (k *Keyring) Find(f Fingerprint) *Secret {
	trusted := k.Trusted()
	if i := indexOf(trusted, f); i >= 0 {
		return trusted[i]
	}
	return nil
}

// Current returns the secret in use; nil if there is none.
func (k *Keyring) Current() *Secret {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if i := indexOf(k.secrets, k.current); i >= 0 {
		return k.secrets[i]
	}
	if len(k.secrets) == 0 {
		return nil
	}
	return k.secrets[len(k.secrets)-1]
}

// certificate returns the certificate of this process under one of its secrets.
func (k *Keyring) certificate(name Name, by *Secret) *tls.Certificate {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := issue{name: name, by: by}
	if i := indexOf(k.secrets, k.previous); i >= 0 && by.fingerprint == k.current {
		key.previous = k.secrets[i]
	}
	if k.issued == nil {
		k.issued = map[issue]*tls.Certificate{}
	}
	if k.issued[key] == nil {
		k.issued[key] = by.issue(name, key.previous)
	}
	return k.issued[key]
}
