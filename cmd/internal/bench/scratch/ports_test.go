package scratch

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

// Without reservations, 900 random ports would almost certainly contain one twice.
func TestFreeAddresses_NeverTwice(t *testing.T) {
	seen := map[string]bool{}
	defer func() { // or repeated runs would leave no port to other tests
		for address := range seen {
			lock, _ := reservations.LoadAndDelete(address)
			require.NoError(t, lock.(io.Closer).Close())
		}
	}()
	for range 900 {
		addresses, err := FreeAddresses(1)
		require.NoError(t, err)
		require.False(t, seen[addresses[0]], addresses)
		seen[addresses[0]] = true
	}
}
