package cli

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
	"muster/transport/client"
)

// This makes muster a command of scripts. TestScripts sets which binary it runs.
func TestMain(m *testing.M) {
	// The host of dev runs this binary as a keeper or a batch node, which must not run tests.
	isCommand := len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-")
	if isCommand {
		main()
		return
	}
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0") // each keeper would take a second to end
	_ = flag.Set("test.parallel", "4")           // more than two cores' worth, since the parallel tests mostly wait
	testscript.Main(tests{m}, map[string]func(){"muster": main})
}

func main() { os.Exit(Main(version)) }

// tests runs all tests and then removes what they share.
type tests struct{ *testing.M }

func (t tests) Run() int { return process.Main(t.M) }

// scriptTimeout is the time limit for anything that a test waits for.
const scriptTimeout = 30 * time.Second

// shortTimeout is the first --timeout of a command that must time out.
const shortTimeout = 300 * time.Millisecond

// TestScripts runs testdata/script against a cluster that all scripts share. Each script uses its
// own worlds. Scripts that change more than that start a server at $OWN; $OTHER and $THIRD are
// free, too.
func TestScripts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	servers := dev(t)
	crew(t, servers)
	testscript.Run(t, testscript.Params{
		Dir:                filepath.Join("testdata", "script"),
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			// The plain binary starts several times faster than this one does with the race detector.
			bin := filepath.Dir(process.Binary(t))
			free, err := scratch.FreeAddresses(3)
			if err != nil {
				return err
			}
			for name, value := range map[string]string{
				"MUSTER_SERVERS": servers, "DEV": strings.Split(servers, ",")[0], "OWN": free[0], "OTHER": free[1], "THIRD": free[2],
				"UID":     fmt.Sprint(os.Getuid()),
				"RUNES63": strings.Repeat("é", 63), "RUNES64": strings.Repeat("é", 64),
				"VALUE4000": strings.Repeat("v", 4000), "VALUE4096": strings.Repeat("v", 4096),
				"XDG_STATE_HOME": os.Getenv("XDG_STATE_HOME"), "XDG_CONFIG_HOME": filepath.Join(env.WorkDir, "config"),
				"MUSTER_NO_UNIX_LOGIN": "1",
				"PATH":                 bin + string(os.PathListSeparator) + env.Getenv("PATH"),
			} {
				env.Setenv(name, value)
			}
			return os.WriteFile(filepath.Join(env.WorkDir, "labels65"), []byte(labelFlags(65)), 0o600)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits": exits, "expires": expires, "eventually": eventually, "alter": alter, "truncate": truncate, "fetch": fetch,
		},
	})
}

func labelFlags(n int) string {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, "--label\nkey%d=value\n", i)
	}
	return lines.String()
}

// dev runs `muster dev` for the scripts and checks that it ends without errors.
func dev(t *testing.T) (servers string) {
	ctx, stop := context.WithCancel(context.Background())
	var out, errs lockedBuffer
	var code int
	var running sync.WaitGroup
	// The nodes share this process with all other tests, which can stall it for seconds. The leader
	// must outlast each stall that a command does, since an election would use up the rest of the
	// command's time.
	const election = 10 * time.Second
	args := []string{"dev", "--port", "0", "--log-dir", t.TempDir(), "--open-metrics", "--election-timeout", election.String()}
	running.Go(func() { code = run(ctx, args, nil, &out, &errs) })
	t.Cleanup(func() {
		stop()
		running.Wait()
		assert.Equal(t, base.ExitDone, code, errs.String())
		assert.NotContains(t, errs.String(), "[ERROR]")
	})
	line := regexp.MustCompile(`^A cluster of 3 nodes is ready after \S+; node n[123] leads\. Ctrl-C ends it\. In another terminal:

  export MUSTER_SERVERS=(\S+)
  muster world create hello --procs 2 -- sh -c 'echo hello from \$RANK'
  muster logs hello

The console is at https://.*
$`)
	require.Eventually(t, func() bool { return line.MatchString(out.String()) }, 2*election+scriptTimeout, 10*time.Millisecond)
	return line.FindStringSubmatch(out.String())[1]
}

// lockedBuffer is a bytes.Buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.String()
}

// crew creates a world of three procs and joins it as one of them.
func crew(t *testing.T, servers string) {
	cl, err := client.New(client.Config{Servers: strings.Split(servers, ",")})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, cl.Close()) })
	code, _, errs := muster(t, "--servers", servers, "world", "create", "crew", "--procs", "3")
	require.Zero(t, code, errs)
	ctx, cancel := context.WithTimeout(t.Context(), scriptTimeout)
	defer cancel()
	_, err = cl.Join(ctx, client.MemberConfig{
		World: "crew", Rank: 1, Key: "k1", Machine: "m1", Address: "tcp:10.0.0.7:4000", Labels: map[string]string{"zone": "west"},
	})
	require.NoError(t, err)
}

// exits CODE COMMAND ARGS… runs a command and checks its exit code. An argument @FILE stands for
// the lines of FILE.
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND ARGS…")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	if code := execute(ts, args[1:]); code != want {
		ts.Fatalf("exit code %d, expected %d", code, want)
	}
}

// expires REGEXP COMMAND ARGS… requires a timeout whose message matches. It doubles --timeout while
// that is too short for the reason to arrive.
func expires(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: expires REGEXP COMMAND ARGS…")
	}
	pattern, err := regexp.Compile(args[0])
	ts.Check(err)
	for timeout := shortTimeout; timeout < scriptTimeout; timeout *= 2 {
		code := execute(ts, slices.Concat(args[1:], []string{"--timeout", timeout.String()}))
		if code == base.ExitTimeout && pattern.MatchString(ts.ReadFile("stderr")) {
			return
		}
		if code != base.ExitTimeout && code != base.ExitNoAnswer {
			ts.Fatalf("exit code %d, expected %d", code, base.ExitTimeout)
		}
	}
	ts.Fatalf("no timeout matches %s", args[0])
}

// execute runs a command and returns its exit code.
func execute(ts *testscript.TestScript, args []string) int {
	var expanded []string
	for _, arg := range args[1:] {
		if file, ok := strings.CutPrefix(arg, "@"); ok {
			expanded = append(expanded, strings.Fields(ts.ReadFile(file))...)
		} else {
			expanded = append(expanded, arg)
		}
	}
	err := ts.Exec(args[0], expanded...)
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		return exit.ExitCode()
	}
	ts.Check(err)
	return 0
}

// eventually REGEXP COMMAND ARGS… repeats a command until it succeeds and its output matches.
func eventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually REGEXP COMMAND ARGS…")
	}
	pattern, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	for deadline := time.Now().Add(scriptTimeout); ; time.Sleep(20 * time.Millisecond) {
		if execute(ts, args[1:]) == 0 && pattern.MatchString(ts.ReadFile("stdout")) {
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("waited %v for %s", scriptTimeout, args[0])
		}
	}
}

// fetch URL prints the body of an HTTP response.
func fetch(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: fetch URL")
	}
	response, err := (&http.Client{Timeout: scriptTimeout}).Get(args[0])
	ts.Check(err)
	defer response.Body.Close()
	_, err = io.Copy(ts.Stdout(), response.Body)
	ts.Check(err)
}

// alter FILE OFFSET changes one byte of a file. A negative offset counts from the end.
func alter(ts *testscript.TestScript, neg bool, args []string) {
	content, at := fileAt(ts, neg, args)
	content[at] ^= 1
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), content, 0o600))
}

// truncate FILE OFFSET truncates a file. A negative offset counts from the end.
func truncate(ts *testscript.TestScript, neg bool, args []string) {
	content, at := fileAt(ts, neg, args)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), content[:at], 0o600))
}

func fileAt(ts *testscript.TestScript, neg bool, args []string) ([]byte, int) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: FILE OFFSET")
	}
	content := []byte(ts.ReadFile(args[0]))
	at, err := strconv.Atoi(args[1])
	ts.Check(err)
	if at < 0 {
		at += len(content)
	}
	if at < 0 || at >= len(content) {
		ts.Fatalf("offset %s is outside the %d bytes of %s", args[1], len(content), args[0])
	}
	return content, at
}
