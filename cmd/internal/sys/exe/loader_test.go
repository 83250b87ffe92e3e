package exe

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLoader_ReadsTheCacheOfLdconfig(t *testing.T) {
	l := loader{cache: []byte("\x00libx.so\x00/lib/libx.so.1\x00/opt/a/libx.so\x00/opt/liblibx.so\x00/b/libx.so\x00")}
	require.Equal(t, []string{"/opt/a", "/b"}, l.cachedDirs("libx.so"))
}
