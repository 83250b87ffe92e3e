package tlsconf

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
)

// WebhookKey returns the key that signs the events which are posted to a URL for the worlds of a
// team. The team is empty for other worlds, and for the cluster. The key is derived, so no state or
// log contains it. It reveals nothing about the secret, or about the key of another team or URL.
func (s *Secret) WebhookKey(team, url string) []byte {
	return must(hkdf.Key(sha256.New, s.seed, nil, fmt.Sprintf("muster 1 webhook %d:%s%s", len(team), team, url), 32))
}

// WebhookKeys returns the WebhookKey of each trusted secret. So a receiver can change its key at
// any time between the addition of a secret and the retirement of the old one.
func (k *Keyring) WebhookKeys(team, url string) (keys [][]byte) {
	for _, s := range k.Trusted() {
		keys = append(keys, s.WebhookKey(team, url))
	}
	return keys
}
