package cli

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// page records a session in a shell as the examples of commands. It runs each line with the
// addresses and directories of this test, and records the line and its output with those of the
// examples.
type page struct {
	t          *testing.T
	root       *cobra.Command
	normalizer *normalizer
	dir        string // working directory of the shell
	servers    string // MUSTER_SERVERS; may be empty
	last       string // output of the latest line, not normalized
	recorded   recordings
	section    string // full name of the command whose examples are being recorded
	inBlock    bool   // its examples end within a code block
}

// stateDir is shown as /var/lib/muster.
const stateDir = "muster"

func newPage(t *testing.T) *page {
	process.Binary(t) // builds it, which may take longer than the time limit of a line
	dir := t.TempDir()
	pairs := [][2]string{{"/var/lib/muster", filepath.Join(dir, stateDir)}, {"/srv", filepath.Join(dir, "srv")}}
	require.NoError(t, tlsconf.WritePrivate(filepath.Join(dir, stateDir, "secret"), tlsconf.NewSecret().Text()))
	firstPort := freeRow(t, 3)
	for i := range 3 {
		pairs = append(pairs, [2]string{fmt.Sprintf("127.0.0.1:%d", 7380+i), fmt.Sprintf("127.0.0.1:%d", firstPort+i)})
	}
	return &page{t: t, root: newRoot(&base.Globals{}), normalizer: newNormalizer(pairs...), dir: dir, recorded: recordings{}}
}

// port returns the real port of the first server.
func (p *page) port() string {
	_, port, _ := strings.Cut(p.normalizer.real.Replace(base.DefaultServer), ":")
	return port
}

// write creates an executable file in the working directory.
func (p *page) write(name, content string) {
	path := filepath.Join(p.dir, name)
	require.NoError(p.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(p.t, os.WriteFile(path, []byte(content), 0o755))
}

// command begins or continues the examples of a command.
func (p *page) command(path string) {
	cmd, rest, err := p.root.Find(strings.Fields(path))
	require.NoError(p.t, err)
	require.Empty(p.t, rest, "there is no command %s", path)
	p.endBlock()
	p.section = cmd.CommandPath()
}

// prose adds a paragraph.
func (p *page) prose(text string) {
	p.endBlock()
	p.recorded[p.section] += text + "\n\n"
}

func (p *page) endBlock() {
	if p.inBlock {
		p.recorded[p.section] += "```\n\n"
	}
	p.inBlock = false
}

// record adds a line and its output.
func (p *page) record(line, printed string) {
	if !p.inBlock {
		p.recorded[p.section] += "```console\n"
	}
	p.inBlock = true
	p.recorded[p.section] += "$ " + p.normalizer.text(line+"\n") + p.normalizer.text(printed)
}

// hidden runs set-up or clean-up that only the test needs, and discards what it records.
func (p *page) hidden(steps func()) {
	examples, inBlock := p.recorded[p.section], p.inBlock
	steps()
	p.recorded[p.section], p.inBlock = examples, inBlock
}

// runs runs and records a line that must succeed.
func (p *page) runs(line string) { p.exits(0, line) }

// exits runs and records a line that must exit with a code. The page shows a code other than 0.
func (p *page) exits(want int, line string) {
	p.t.Helper()
	code, out := p.shell(line)
	require.Equal(p.t, want, code, "%s\n%s", line, out)
	p.record(line, out)
	if code != 0 {
		p.record("echo $?", fmt.Sprintln(code))
	}
}

// until repeats a line until it succeeds and good accepts its output, and records the last run.
func (p *page) until(line string, good func(out string) bool) {
	p.t.Helper()
	for deadline := time.Now().Add(scriptTimeout); ; time.Sleep(50 * time.Millisecond) {
		code, out := p.shell(line)
		if code == 0 && good(out) {
			p.record(line, out)
			return
		}
		require.True(p.t, time.Now().Before(deadline), "waited %v for %s\n%s", scriptTimeout, line, out)
	}
}

// matches returns a condition for until.
func matches(pattern string) func(string) bool {
	return regexp.MustCompile("(?m)" + pattern).MatchString
}

// sorted runs a line and records its output sorted.
func (p *page) sorted(line string) {
	p.t.Helper()
	code, out := p.shell(line)
	require.Zero(p.t, code, "%s\n%s", line, out)
	lines := slices.Sorted(strings.Lines(out))
	p.record(line, strings.Join(lines, ""))
}

// shell runs a line and returns its exit code and combined output.
func (p *page) shell(line string) (code int, out string) {
	ctx, cancel := context.WithTimeout(p.t.Context(), scriptTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", p.normalizer.real.Replace(line))
	cmd.Dir, cmd.WaitDelay = p.dir, time.Second
	cmd.Env = []string{"PATH=" + filepath.Dir(process.Binary(p.t)) + ":" + os.Getenv("PATH"), "HOME=" + p.dir, "XDG_STATE_HOME=" + p.dir}
	cmd.Env = append(cmd.Env, need.NoUnixLogin)
	if p.servers != "" {
		cmd.Env = append(cmd.Env, "MUSTER_SERVERS="+p.servers)
	}
	printed, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		require.NoError(p.t, err, line)
	}
	p.last = string(printed)
	return cmd.ProcessState.ExitCode(), p.last
}

// export sets MUSTER_SERVERS for the following lines.
func (p *page) export(servers string) {
	p.servers = p.normalizer.real.Replace(servers)
	p.record("export MUSTER_SERVERS="+servers, "")
}

// launch starts muster in the background and waits until its output matches. It returns the match.
// The page does not show the hidden arguments.
func (p *page) launch(line, pattern string, hidden ...string) (program *process.Program, match string) {
	p.t.Helper()
	args := append(splitQuoted(p.normalizer.real.Replace(line))[1:], hidden...)
	if p.servers != "" {
		args = append(args, "--servers", p.servers)
	}
	args = append(args, "--secret-file", filepath.Join(p.dir, stateDir, "secret"))
	program = process.Start(p.t, args[0], args...)
	wanted := regexp.MustCompile("(?m)" + pattern)
	require.Eventually(p.t, func() bool { return wanted.MatchString(program.Log()) }, scriptTimeout, 20*time.Millisecond, line)
	return program, wanted.FindString(program.Log()) + "\n"
}

// freeRow returns the first of n consecutive free ports.
func freeRow(t *testing.T, n int) int {
	free, err := scratch.FreeAddresses(n)
	require.NoError(t, err)
	return int(netip.MustParseAddrPort(free[0]).Port())
}
