package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
)

const (
	top     = "../../../.."
	allJobs = "#/jobs?all=1"
	// patience limits each wait. Nothing takes that long unless something is wrong.
	patience = 60 * time.Second
)

// program is the ranks' program. It prints the file WORLD.RANK.say whenever that appears. After
// WORLD.RANK.fail it exits.
const program = `#!/bin/bash
file=$MUSTER_WORLD.$RANK
mkfifo $$.idle
echo "rank $RANK of $WORLD_SIZE begins attempt $MUSTER_ATTEMPT"
while :; do
	[[ -e $file.say ]] && mv "$file.say" $$.text && cat $$.text
	[[ -e $file.fail ]] && mv "$file.fail" $$.text && cat $$.text && exit 17
	read -rt 0.1 <>$$.idle
done
`

const (
	lastLine  = "FloatingPointError: loss is NaN at step 88412"
	traceback = `step 88410 loss 0.233
step 88411 loss 41.907
Traceback (most recent call last):
  File "/srv/train/train.py", line 88, in main
    check(loss, step)
` + lastLine
)

// chromium is the browser of all tests; nil if there is none.
var chromium context.Context

func TestMain(m *testing.M) {
	if path, err := exec.LookPath("chromium"); err == nil {
		allocator, release := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
			chromedp.ExecPath(path), chromedp.DisableGPU, chromedp.IgnoreCertErrors, chromedp.Flag("no-sandbox", os.Geteuid() == 0),
			chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-lcd-text", true),
			// These features start further processes for each window.
			chromedp.Flag("disable-features", "WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,"+
				"InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI,SpareRendererForSitePerProcess"),
			chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
		defer release()
		chromium, _ = chromedp.NewContext(allocator)
		if err := chromedp.Do(chromium); err != nil {
			panic(err)
		}
	}
	m.Run()
}

// newProfile opens a window with cookies and connections of its own.
func newProfile(t *testing.T) (context.Context, context.CancelFunc) {
	profile, quit := chromedp.NewContext(chromium, chromedp.WithNewBrowserContext())
	require.NoError(t, chromedp.Do(profile))
	return profile, quit
}

// stage is a cluster and a browser.
type stage struct {
	*cluster.Cluster
	t       *testing.T
	ctx     context.Context
	browser context.Context
	agents  []*local.Process
	tabs    []*tab
}

// play calls test on a new stage. Afterwards it checks that no tab has logged a problem or has
// called another server.
func play(t *testing.T, test func(s *stage), options ...func(*cluster.Cluster)) {
	if chromium == nil {
		t.Skip("no chromium on PATH: install Debian's package chromium")
	}
	require.FileExists(t, top+"/muster", "run make build")
	require.NoError(t, cluster.Run(t.Context(), top+"/muster", 10*time.Minute+*hour, func(ctx context.Context, c *cluster.Cluster) error {
		c.Flags = []string{"--lease", "5m", "--report-interval", "30s", "--delivery-timeout", "5m"} // a busy machine expires nothing
		c.Env = append(c.Env, "XDG_STATE_HOME="+c.Dir, "XDG_CONFIG_HOME="+c.Dir)
		for _, option := range options {
			option(c)
		}
		if err := c.Start(ctx); err != nil {
			return err
		}
		c.Env = append(c.Env, "MUSTER_SERVERS="+strings.Join(c.Addresses, ","))
		require.NoError(t, os.WriteFile(filepath.Join(c.Dir, "train"), []byte(program), 0o700))
		browser, quit := newProfile(t)
		defer quit()
		s := &stage{Cluster: c, t: t, ctx: ctx, browser: browser}
		test(s)
		for _, p := range s.tabs {
			require.Empty(t, p.complaints())
		}
		quit()
		for _, agent := range s.agents { // or their keepers would write to the directory during its removal
			require.NoError(t, agent.Terminate(ctx))
		}
		return nil
	}))
}

// muster runs a command as root and returns its output. The words of line precede the arguments.
func (s *stage) muster(line string, args ...string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.ctx, s.Muster, slices.Concat([]string{"--timeout", "3m"}, strings.Fields(line), args)...)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = append(os.Environ(), s.Env...), &stderr
	out, err := cmd.Output()
	require.NoError(s.t, err, "muster %s: %s", line, &stderr)
	return strings.TrimSpace(string(out))
}

// host starts an agent. Its programs end with it.
func (s *stage) host(name string, slots int, flags ...string) {
	dir := fmt.Sprintf("host-%x", name)
	agent, err := s.Group.Start(dir, exec.Command(s.Muster, append([]string{
		"host", "--machine", name, "--slots", fmt.Sprint(slots), "--state-dir", dir, "--keep", "0", "--user", fmt.Sprint(os.Getuid()),
	}, flags...)...))
	require.NoError(s.t, err)
	s.agents = append(s.agents, agent)
	s.await("host "+name, func() bool { return strings.Contains(s.muster("hosts"), name) })
}

// world runs program, and waits until the world is Live.
func (s *stage) world(name, flags string, more ...string) {
	s.t.Helper()
	s.muster("world create "+name+" "+flags, append(more, "--", "./train")...)
	s.muster("world wait --for live", name)
}

// sbatch submits a script.
func (s *stage) sbatch(name, script string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.ctx, s.Muster, "sbatch", "--job-name", name, "--chdir", s.Dir)
	cmd.Env, cmd.Stdin = append(os.Environ(), s.Env...), strings.NewReader("#!/bin/sh\n"+script+"\n")
	out, err := cmd.CombinedOutput()
	require.NoError(s.t, err, "%s", out)
}

// cue passes a file to program.
func (s *stage) cue(file, text string) {
	draft := filepath.Join(s.Dir, "draft")
	require.NoError(s.t, os.WriteFile(draft, []byte(text+"\n"), 0o600))
	require.NoError(s.t, os.Rename(draft, filepath.Join(s.Dir, file)))
}

// train starts the world train, with two ranks on each of two hosts.
func (s *stage) train(flags string) {
	s.host("gpu-a", 2, "--label", "rack=r1")
	s.host("gpu-b", 2, "--label", "rack=r2")
	s.world("train", "--procs 4 --procs-per-host 2 --label team=vision "+flags)
}

// lead transfers leadership to a server. An election can get in the way, so it retries.
func (s *stage) lead(server *cluster.Server) {
	s.await(server.Name+" as the leader", func() bool {
		_, _ = s.Client.Cluster().TransferLeader(s.ctx, &musterv1.TransferLeaderRequest{Node: server.Name})
		return s.Nodes(s.ctx)[server.Name].GetTermPublished()
	})
}

func (s *stage) await(what string, done func() bool) {
	s.t.Helper()
	require.True(s.t, poll(done), "timeout while waiting for %s", what)
}

func poll(done func() bool) bool {
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(25 * time.Millisecond) {
		if done() {
			return true
		}
	}
	return false
}

// url returns the address of a page on the first server.
func (s *stage) url(fragment string) string { return "https://" + s.Addresses[0] + "/" + fragment }

// enter opens the link of `muster ui` on the first server.
func (s *stage) enter(scripts ...string) *tab {
	_, fragment, _ := strings.Cut(s.muster("ui --print"), "#")
	p := s.open(s.url("#"+fragment), scripts...)
	p.see(".account", "")
	p.at("#/jobs")
	return p
}

// logIn enters, and goes to the jobs of all owners.
func (s *stage) logIn(scripts ...string) *tab {
	p := s.enter(scripts...)
	p.visit(allJobs)
	return p
}
