package tlsconf

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"
)

// Receivers store their keys, so the derivation must never change.
func TestWebhookKey(t *testing.T) {
	old, added := derive(make([]byte, seedBytes)), NewSecret()
	key := old.WebhookKey("a", "http://b/")
	require.Equal(t, "055cd0046e9e83561e282649829581df5083711219f81ba56ae8506b1173e06b", hex.EncodeToString(key))
	for _, other := range [][2]string{{"", "http://b/"}, {"a", "http://b/c"}, {"", "ahttp://b/"}} {
		require.NotEqual(t, key, old.WebhookKey(other[0], other[1]))
	}
	keys := NewKeyring(old, added)
	keys.Use(old.Fingerprint(), "")
	require.Equal(t, [][]byte{key, added.WebhookKey("a", "http://b/")}, keys.WebhookKeys("a", "http://b/"))
	keys.Use(added.Fingerprint(), "")
	require.Equal(t, [][]byte{added.WebhookKey("a", "http://b/")}, keys.WebhookKeys("a", "http://b/"))
	require.Empty(t, (*Keyring)(nil).WebhookKeys("a", "http://b/"))
}
