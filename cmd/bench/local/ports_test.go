package local

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Without reservations, 900 random ports would almost certainly contain one twice.
func TestFreeAddresses_NeverTwice(t *testing.T) {
	seen := map[string]bool{}
	for range 900 {
		addresses, err := FreeAddresses(1)
		require.NoError(t, err)
		require.False(t, seen[addresses[0]], addresses)
		seen[addresses[0]] = true
	}
}
