package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
)

// playedElsewhere are the pages that have a test of their own.
var playedElsewhere = []string{
	"deploy/docs/guides/python.md",      // TestPythonPage
	"deploy/docs/reference/commands.md", // TestReference
}

// playedPages returns the pages whose commands are run, so that a new page cannot be forgotten.
func playedPages(t *testing.T, root string) []string {
	pages := []string{"README.md"}
	for _, folder := range []string{"start", "guides", "reference"} {
		found, err := fs.Glob(os.DirFS(root), "deploy/docs/"+folder+"/*.md")
		require.NoError(t, err)
		require.NotEmpty(t, found, folder)
		pages = append(pages, found...)
	}
	return slices.DeleteFunc(pages, func(page string) bool { return slices.Contains(playedElsewhere, page) })
}

// hidden is set-up or clean-up that only the test needs. It is a comment, so readers do not see it:
//
//	<!-- test
//	make cluster
//	-->
var hidden = regexp.MustCompile(`(?ms)^ *<!-- test\n(.*?)^ *-->$`)

// block is a fenced block of a page, by what its info string says:
//
//	sh              commands that succeed
//	sh background   a command that runs until the end of the page
//	sh example      commands for other machines, which are not run
//	console         lines after "$ " are run; the rest is what they print, in any order
//	go, text, …     no commands
var block = regexp.MustCompile("(?ms)^ *```([^\n]*)\n(.*?)^ *```$")

// prelude makes a scratch directory look like a checkout. CI runs the targets that make leaves out.
const prelude = `set -eu
export GOENV=$(go env GOENV) XDG_CONFIG_HOME=$PWD/.config # for logins
make() {
	for target; do
		case $target in
		build|test|demo|help) ;;
		cluster) deploy/cluster.sh start ;;
		cluster-stop) deploy/cluster.sh stop ;;
		*) echo "the page runs make $target, which its test does not know" >&2; return 1 ;;
		esac
	done
}
`

// script is the page as a program for bash. Each block is a function, so that it fails as a whole.
func script(t *testing.T, page string) string {
	t.Helper()
	out := prelude
	page = hidden.ReplaceAllString(page, "```sh\n$1```")
	for i, m := range block.FindAllStringSubmatch(page, -1) {
		kind, text := m[1], m[2]
		out += fmt.Sprintf("echo '== block %d' >&2\n", i+1)
		switch kind {
		case "sh":
			out += text
		case "sh background":
			out += "{ " + strings.TrimSpace(text) + "; } >background.log 2>&1 &\n"
		case "sh example", "python example", "go", "python", "json", "yaml", "text", "mermaid":
		case "console":
			command, want := "", ""
			for line := range strings.Lines(text) {
				if typed, ok := strings.CutPrefix(line, "$ "); ok {
					command += typed
				} else {
					want += line
				}
			}
			out += fmt.Sprintf("{ %s; } >printed\nsort >expected <<'END'\n%sEND\nsort printed | diff expected - >&2\n",
				strings.TrimSpace(command), want)
		default:
			require.Fail(t, "a block needs an info string that marks it as run or not", "%q: %s", kind, text)
		}
	}
	return out
}

// insideVariable says that this process is the first of a namespace that enter made.
const insideVariable = "MUSTER_TEST_INSIDE"

// enter runs a script as the first process of namespaces of its own, so that the ports of the pages
// are free and everything it started ends with it.
func enter(t *testing.T, dir, script string) (output string) {
	t.Helper()
	// Some machines refuse namespaces, and others only the mounts in them.
	if printed, err := inNamespaces(t, dir, "true"); err != nil {
		t.Skipf("run it as root, or allow user namespaces (%v: %s)", err, bytes.TrimSpace(printed))
	}
	printed, err := inNamespaces(t, dir, script)
	require.NoError(t, err, "%s", printed)
	return string(printed)
}

func inNamespaces(t *testing.T, dir, script string) (output []byte, err error) {
	test := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPages_Play$")
	test.Dir = dir
	test.Env = append(os.Environ(), insideVariable+"="+script)
	test.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWNS}
	if os.Geteuid() != 0 {
		test.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		test.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		test.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	return test.CombinedOutput()
}

// become sets up loopback and /proc of the new namespaces, hides what agents of this machine keep,
// and turns this process into the script.
func become(script string) error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	loopback, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	loopback.SetUint16(unix.IFF_UP)
	if err := cmp.Or(unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, loopback),
		unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""),
		unix.Mount("proc", "/proc", "proc", 0, ""),
		unix.Mount("tmpfs", "/var/lib", "tmpfs", 0, "")); err != nil {
		return err
	}
	bash, err := exec.LookPath("bash")
	if err != nil {
		return err
	}
	environment := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MUSTER_") || strings.HasPrefix(v, "XDG_STATE_HOME=") })
	environment = append(environment, need.NoUnixLogin)
	// A second process, since the first of a namespace ignores signals that it does not handle.
	return syscall.Exec(bash, []string{"bash", "-c", `bash -c "$1"; exit $?`, "bash", script}, environment)
}

// checkout makes dir look like the tree at root after make build.
func checkout(t *testing.T, root, dir string) {
	t.Helper()
	entries, err := os.ReadDir(root)
	require.NoError(t, err)
	for _, entry := range entries {
		if name := entry.Name(); name != "muster" && name != ".muster" && name != ".git" {
			require.NoError(t, os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)))
		}
	}
	require.NoError(t, os.Symlink(process.Binary(t), filepath.Join(dir, "muster")))
}

// TestPages_Play runs the commands of the README and of the documents as a reader would, each page
// from top to bottom.
func TestPages_Play(t *testing.T) {
	need.RealTime(t)
	if script := os.Getenv(insideVariable); script != "" {
		fmt.Fprintln(os.Stderr, become(script)) // it returns only if it fails
		os.Exit(1)
	}
	t.Parallel()
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	for _, name := range playedPages(t, root) {
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			page, err := os.ReadFile(filepath.Join(root, name))
			require.NoError(t, err)
			dir := t.TempDir()
			checkout(t, root, dir)
			began := time.Now()
			enter(t, dir, script(t, string(page)))
			t.Log(name, "took", time.Since(began).Round(time.Second))
		})
	}
}

func TestPages_HiddenCommandsRun(t *testing.T) {
	got := script(t, "<!-- test\nfirst\n-->\n\n```sh\nsecond\n```\n\n<!-- a remark -->\n")
	require.Equal(t, prelude+"echo '== block 1' >&2\nfirst\necho '== block 2' >&2\nsecond\n", got)
}
