package machine

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAccountOfID_AsksTheDirectory(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	const getent = `#!/bin/sh
case "$1 $3" in
"passwd 470001" | "passwd 470002" | "passwd remote-ann") echo remote-ann:x:470001:470100::/home/ann:/bin/sh ;;
"passwd 470003") exit 1 ;;
"group 470100") printf 'domain users:x:470100:'; seq -s, 100000; echo research:x:470101:; exit 2 ;;
*) exit 2 ;;
esac
`
	require.NoError(t, os.WriteFile(filepath.Join(bin, "getent"), []byte(getent), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(bin, "id"), []byte("#!/bin/sh\necho 470100 470101 470102\n"), 0o755))

	u, err := AccountOfID(t.Context(), "470001")
	require.NoError(t, err)
	require.Equal(t, "remote-ann", u.Name)
	require.Equal(t, []string{"domain users", "research"}, u.GroupNames)

	_, err = AccountOfID(t.Context(), "470002")
	require.ErrorContains(t, err, "belongs to both")
	_, err = AccountOfID(t.Context(), "470003")
	require.ErrorIs(t, err, ErrNoAnswer)
	_, err = AccountOfID(t.Context(), "470004")
	require.ErrorContains(t, err, "no account")
	require.False(t, MayAppear(err), "a deleted account has no grace")
}
