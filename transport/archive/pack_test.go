package archive

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

// create makes a directory with entries in the form of contentOf.
func create(t *testing.T, entries map[string]string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, content := range entries {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		if target, isLink := strings.CutPrefix(content, "-> "); isLink {
			require.NoError(t, os.Symlink(strings.ReplaceAll(target, "DIR", dir), path))
		} else if content == "/" {
			require.NoError(t, os.MkdirAll(path, 0o700))
		} else if text, runs := strings.CutPrefix(content, "*"); runs && !strings.HasSuffix(name, "ignore") {
			require.NoError(t, os.WriteFile(path, []byte(text), 0o700))
		} else {
			require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		}
	}
	return dir
}

func pack(t *testing.T, dir string) (*Listing, []byte, *musterv1.Archive) {
	t.Helper()
	l, err := Scan(t.Context(), dir, 1<<20)
	require.NoError(t, err)
	var packed bytes.Buffer
	a, err := l.Pack(t.Context(), &packed, nil)
	require.NoError(t, err)
	return l, packed.Bytes(), a
}

// travels returns what a host gets of a directory.
func travels(t *testing.T, dir string) map[string]string {
	t.Helper()
	_, packed, a := pack(t, dir)
	copied, err := unpack(t, packed, a)
	require.NoError(t, err)
	return contentOf(t, copied)
}

// listed returns the files of a directory's archive, except for ignore files.
func listed(t *testing.T, dir string) (names []string) {
	t.Helper()
	l, err := Scan(t.Context(), dir, 1<<20)
	require.NoError(t, err)
	for _, e := range l.entries {
		if e.size > 0 && !strings.HasSuffix(e.name, "ignore") {
			names = append(names, e.name)
		}
	}
	return names
}

var project = map[string]string{
	"train.py": "print(1)", "run.sh": "*exec true", "empty": "/", "src": "/", "src/a b\n.py": "", "src/up": "-> ../train.py",
	"dangling": "-> nowhere", "large": strings.Repeat("0123456789", 20_000), strings.Repeat("ü", 100): "long",
}

func TestPack_KeepsTheContent(t *testing.T) {
	require.Equal(t, project, travels(t, create(t, project)))
	require.Empty(t, travels(t, t.TempDir()))
	require.Equal(t, map[string]string{"a": "/", "a/f": "f", "absolute": "-> a/f", "a/detour": "-> f"},
		travels(t, create(t, map[string]string{"a/f": "f", "absolute": "-> DIR/a/f", "a/detour": "-> ../a/../a/f"})))
}

func TestPack_HashFollowsTheContentAlone(t *testing.T) {
	hash := func(dir string) []byte {
		_, _, a := pack(t, dir)
		return a.GetHash()
	}
	first, dir := hash(create(t, project)), create(t, project)
	train := filepath.Join(dir, "train.py")
	require.NoError(t, os.Chtimes(train, time.Time{}, time.Unix(1e9, 0)))
	require.NoError(t, os.Chmod(train, 0o664))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "__pycache__"), 0o700))
	require.Equal(t, first, hash(dir))
	require.NoError(t, os.WriteFile(train, []byte("print(2)"), 0))
	require.NotEqual(t, first, hash(dir))
}

func TestScan_Ignores(t *testing.T) {
	dir := create(t, map[string]string{
		".git/HEAD": "x", ".gitignore": "*.log\n/job/out\nbuild/\n", ".musterignore": "*.md\n", "build/a": "x", "build/b.log": "x",
		"job/.gitignore": "data/\n!kept.log\n!*.md", "job/.musterignore": "!data/\ndata/*\n!data/small\n",
		"job/a.py": "x", "job/a.log": "x", "job/kept.log": "x", "job/out": "x", "job/a.md": "x", "job/data/small": "x", "job/data/big": "x",
		"job/module/.git": "x", "job/module/build/a": "x",
	})
	require.Equal(t, []string{"a.py", "data/small", "kept.log", "module/build/a"}, listed(t, filepath.Join(dir, "job")))
	require.Equal(t, []string{"a", "b.log"}, listed(t, filepath.Join(dir, "build")), "the user has named it")
	require.NoError(t, os.RemoveAll(filepath.Join(dir, ".git")))
	require.Contains(t, listed(t, filepath.Join(dir, "job")), "a.log", "outside a repository, parents do not count")
}

func TestScan_ReadsIgnoreFilesOfAnyEditor(t *testing.T) {
	utf16 := "\xff\xfe" + strings.Join(strings.Split("a\r\nb\r\n", ""), "\x00") + "\x00"
	for _, text := range []string{"a\nb", "a\r\nb\r\n", "\uFEFFa\r\nb", "a\rb\r", "a  \n\n# c\nb \r\n", utf16} {
		for _, name := range []string{gitIgnore, musterIgnore} {
			require.Equal(t, []string{"c"}, listed(t, create(t, map[string]string{name: text, "a": "x", "b": "x", "c": "x"})), "%q", text)
		}
	}
}

// Each directory below the top has random patterns at two levels.
func TestScan_AgreesWithGit(t *testing.T) {
	need.Command(t, "install git", "git", "--version")
	random := rand.New(rand.NewPCG(1, 1))
	one := func(of ...string) string { return of[random.IntN(len(of))] }
	patterns := func() (text string) {
		for range 4 {
			text += one("", "", "!") + one("", "", "/", "**/", "a/", "*/", "a/**/") +
				one("a", "b", "*", "**", "*.py", "x.*", "?.py", "[a-b]", "[!x]*", `\#c`, "#c", `d\ `) + one("", "", "", "/", "/*", " ") + "\n"
		}
		return text
	}
	entries := map[string]string{}
	var files []string
	for i := range 40 {
		top := fmt.Sprint(i)
		entries[path.Join(top, gitIgnore)], entries[path.Join(top, "a", gitIgnore)] = patterns(), patterns()
		for _, name := range []string{"x.py", "#c", "d ", "b/a", "b/y.py", "a/x.txt", "a/b/x.py", "a/a/b"} {
			entries[top+"/"+name], files = "x", append(files, top+"/"+name)
		}
	}
	dir := create(t, entries)
	git := func(args ...string) string {
		cmd := exec.Command("git", args...)
		cmd.Env = []string{"GIT_CONFIG_NOSYSTEM=1", "HOME=" + dir}
		cmd.Dir, cmd.Stdin = dir, strings.NewReader(strings.Join(files, "\x00"))
		out, err := cmd.Output()
		require.NoError(t, err)
		return string(out)
	}
	git("init", "-q")
	ignored, got := strings.Split(git("check-ignore", "--stdin", "-z"), "\x00"), listed(t, dir)
	require.Greater(t, min(len(ignored), len(got)), 50)
	for _, name := range files {
		top, _, _ := strings.Cut(name, "/")
		require.Equal(t, slices.Contains(ignored, name), !slices.Contains(got, name),
			"%q with %q and %q", name, entries[top+"/"+gitIgnore], entries[top+"/a/"+gitIgnore])
	}
}

func TestPack_LeavesCredentialsAndPipes(t *testing.T) {
	secret := tlsconf.NewSecret()
	entries := map[string]string{
		".musterignore": "!*", ".muster/host/key": "x", "n1.muster/raft.db": "x", "secret": secret.Text() + "\n",
		"pass": secret.Pass(tlsconf.Run{World: "w"}).Text(), "notes": "a token begins with mt1-",
	}
	for _, kind := range []tlsconf.Kind{tlsconf.KindIdentity, tlsconf.KindInvitation, tlsconf.KindGroupInvitation, tlsconf.KindBrowser} {
		entries[string(kind)] = "A=1\nMUSTER_TOKEN=" + tlsconf.NewToken(kind, secret.Fingerprint()).Text()
	}
	dir := create(t, entries)
	require.NoError(t, syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	require.ElementsMatch(t, []string{".musterignore", "notes"}, slices.Collect(maps.Keys(travels(t, dir))))
	l, _, _ := pack(t, dir)
	require.Len(t, l.Notes, 7)
	require.Equal(t, 2, l.Files)
	require.Subset(t, l.Notes, []string{
		`"pipe" is not uploaded: it is a socket, a pipe or a device`, `"secret" is not uploaded: it contains a Muster secret or token`,
	})
}

func TestScan_Refusals(t *testing.T) {
	refuses := func(dir, want string) {
		t.Helper()
		_, err := Scan(t.Context(), dir, 1<<20)
		require.ErrorContains(t, err, want)
	}
	dir := create(t, map[string]string{"data/a": "", "data/b": "", "model.pt": "", "train.py": "x"})
	for name, size := range map[string]int64{"data/a": 3 << 30, "data/b": 1 << 29, "model.pt": 1 << 20} {
		require.NoError(t, os.Truncate(filepath.Join(dir, name), size))
	}
	refuses(dir, `its files total 3.5 GiB, but the cluster accepts at most 1 MiB; the largest are "data/" (3.5 GiB), "data/a" (3 GiB), `+
		`"data/b" (512 MiB), "model.pt" (1 MiB); list what the job does not need in .musterignore`)
	refuses(filepath.Join(dir, "train.py"), "not a directory")
	refuses(filepath.Join(dir, "missing"), "no such file")
	refuses(create(t, map[string]string{"data": "-> .."}), `the link "data" leads outside, to ".."; replace it with a copy, or list it in .musterignore`)
	refuses(create(t, map[string]string{"here": "-> .", "up": "-> here/.."}), `the link "up" leads outside`)
	refuses(create(t, map[string]string{".venv/pyvenv.cfg": "", ".venv/bin/python": "-> /bin/sh"}), `list ".venv/" in .musterignore`)
}

func TestPack_RefusesFilesThatChange(t *testing.T) {
	for what, change := range map[string]func(path string) error{
		"grows":   func(path string) error { return os.Truncate(path, 1<<19) },
		"shrinks": func(path string) error { return os.Truncate(path, 10) },
		"is written": func(path string) error {
			return os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour))
		},
	} {
		dir := create(t, map[string]string{"log": project["large"]})
		l, err := Scan(t.Context(), dir, 1<<20)
		require.NoError(t, err)
		_, err = l.Pack(t.Context(), io.Discard, func(int64) { require.NoError(t, change(filepath.Join(dir, "log"))) })
		require.ErrorContains(t, err, `"log" changed while the directory was read; try again, or list it in .musterignore`, what)
	}

	dir := create(t, map[string]string{"log": "x"})
	l, _, _ := pack(t, dir)
	packs := func(ctx context.Context) error {
		_, err := l.Pack(ctx, io.Discard, nil)
		return err
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, packs(ended), context.Canceled)
	path := filepath.Join(dir, "log")
	require.NoError(t, os.Remove(path))
	require.ErrorContains(t, packs(t.Context()), `"log" changed`)
	require.NoError(t, syscall.Mkfifo(path, 0o600))
	require.ErrorContains(t, packs(t.Context()), `"log" changed`)
	require.NoError(t, os.Remove(path))
	require.NoError(t, os.Symlink("log", path)) // even root cannot read that
	require.Regexp(t, `^cannot read "log": .*\.musterignore$`, packs(t.Context()).Error())
}
