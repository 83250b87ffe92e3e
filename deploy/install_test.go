package deploy

import (
	"debug/buildinfo"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// needCheckout skips a long test that builds for Linux from what git tracks.
func needCheckout(t *testing.T, target string) (top string) {
	t.Helper()
	need.Long(t, target)
	if runtime.GOOS != "linux" {
		t.Skip("run it on Linux")
	}
	top, err := filepath.Abs("..")
	require.NoError(t, err)
	need.Command(t, "run it in a git clone that you own", "git", "-C", top, "ls-files", "--error-unmatch", "Makefile")
	return top
}

// clone returns a shallow clone of HEAD. Changes that are not committed are not in it.
func clone(t *testing.T) (dir string) {
	t.Helper()
	top := needCheckout(t, "test-install")
	dir = filepath.Join(t.TempDir(), "a clone")
	run(t, "", "git", "clone", "--depth=1", "file://"+top, dir)
	return dir
}

// runsJob runs the README's job in an empty directory, with nothing of this process's environment.
// Each rank's parent must be the embedded keeper: without one, muster would run itself instead.
func runsJob(t *testing.T, bin string) {
	t.Helper()
	home := t.TempDir()
	out := run(t, "", "env", "-i", "-C", home, "HOME="+home, "PATH="+bin+":/usr/bin:/bin",
		"muster", "run", "-n", "3", "--", "sh", "-c", `echo "rank $RANK of $WORLD_SIZE under $(readlink /proc/$PPID/exe)"`)
	for _, rank := range []string{"0", "1", "2"} {
		require.Contains(t, out, "["+rank+"] rank "+rank+" of 3 under /memfd:rank-keeper")
	}
}

// requireNotices requires a license for each module that the linker has recorded in a binary.
func requireNotices(t *testing.T, binary, notices string) {
	t.Helper()
	info, err := buildinfo.ReadFile(binary)
	require.NoError(t, err)
	require.NotEmpty(t, info.Deps)
	for _, module := range info.Deps {
		require.True(t, strings.Contains(notices, "\n==== "+module.Path+"@"+module.Version+"/"), module.Path)
	}
	require.Regexp(t, `==== github.com/hashicorp/raft@\S+ ====\n\n(.*\n){0,3}Mozilla Public License`, notices)
}

func TestInstall_FromAClone(t *testing.T) {
	t.Parallel()
	source, prefix, stage := clone(t), filepath.Join(t.TempDir(), "my tools"), t.TempDir()
	run(t, "", "make", "-C", source, "install", "PREFIX="+prefix)
	// As under sudo, where PATH lacks go.
	run(t, "", "env", "-u", "PREFIX", "PATH=/usr/bin:/bin", "make", "-C", source, "install", "DESTDIR="+stage)
	require.NoError(t, os.RemoveAll(source))

	for _, top := range []string{prefix, stage + "/usr/local"} {
		runsJob(t, top+"/bin")
		require.Contains(t, read(t, top+"/share/zsh/site-functions/_muster"), "#compdef muster")
	}
}

func TestInstall_FromAnArchiveBuiltWithoutPython(t *testing.T) {
	t.Parallel()
	source, unpacked := clone(t), t.TempDir()
	out := run(t, "", "make", "-C", source, "dist", "VERSION=v1.2.3", "PLATFORMS=linux/"+runtime.GOARCH, "PYTHON=no-python", "FORMATS=")
	require.Contains(t, out, "the Python wheel is left out")
	run(t, "", "sh", "-c", `cd "$0" && sha256sum --check SHA256SUMS && tar -xf *.tar.gz -C "$1" --strip-components 1`,
		source+"/.build/dist", unpacked)
	require.NoError(t, os.RemoveAll(source))

	commit := run(t, "", "git", "rev-parse", "HEAD")[:8]
	require.Regexp(t, `^muster v1\.2\.3 \(go.*, commit `+commit+`\)`, run(t, "", unpacked+"/muster", "version"))
	require.FileExists(t, unpacked+"/proto/muster/v1/member.proto")
	requireNotices(t, unpacked+"/muster", read(t, unpacked+"/THIRD_PARTY_NOTICES"))
	runsJob(t, unpacked)
}
