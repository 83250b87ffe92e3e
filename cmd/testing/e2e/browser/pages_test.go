package browser

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/transport/client"
)

// titleCountsRedBadges allows for alarms that the machine causes, such as a full disk.
const titleCountsRedBadges = `Number(/^\((\d+)/.exec(document.title)?.[1] ?? 0) ===
	[...document.querySelectorAll(".badge.failed")].reduce((n, badge) => n + Number(badge.textContent), 0)`

// TestStory follows a job through a failure, two restarts, a stop and another run.
func TestStory(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		p := s.logIn()
		p.see(".copy", "muster submit")
		s.train("--on-failure keep")
		p.see(".jobs tr", "trainLive4 ranks")

		began := time.Now()
		s.cue("train.3.fail", traceback)
		p.see(".jobs tr", "trainUnhealthy")
		t.Logf("a failure is on the page after %v (budget: 1 s)", time.Since(began).Round(time.Millisecond))
		p.see(".jobs .reason", "rank 3 on gpu-b", "exited with code 17", lastLine)
		p.until(titleCountsRedBadges)
		p.click(".jobs a", "train")
		p.see(".why .output", traceback)
		p.click("summary", "Placement")
		p.see(".places", "gpu-b ranks 2–3")
		p.redSquares(1)
		p.click(".chip", "All ranks at that time")
		p.see(".output", "[3] "+lastLine)
		p.act("Restart failed", "muster world restart train --ranks 3")
		p.see("h1", "Live")
		p.redSquares(0)
		p.see(".earlier .output", lastLine)
		p.click("summary", "Timeline")
		p.see(".events", "rank 3 ended", "rank 3 restarted")
		p.see(".timeline", "leader", "rank 3")

		p.visit("#/w/train/1")
		p.see(".rank .output", "rank 1 of 4 begins attempt 1")
		s.cue("train.1.say", strings.Repeat("step\n", 100)+"saved a checkpoint")
		p.see(".rank .output", "saved a checkpoint")
		p.until(`await (pre => pre.scrollTop > 0 && new Promise(done => { pre.onscroll = done; pre.scrollTop = 0 }))(document.querySelector(".rank .output"))`)
		s.cue("train.1.say", "written while the user reads")
		p.click("button", "Show new output")
		p.see(".rank .output", "saved a checkpoint\nwritten while the user reads")
		p.click(".chip", "Stacks")
		p.see(".process", "train", "open file")
		p.keep("stacks")

		p.visit("#/w/train")
		p.act("Restart all", "muster world restart train --all")
		p.visit("#/w/train/1")
		p.see(".rank .output", "begins attempt 2")
		p.focus("select", "Attempt 2")
		p.press(kb.ArrowDown)
		p.at("#/w/train/1?attempt=1")
		p.see(".rank .output", "saved a checkpoint")

		p.visit("#/w/train")
		p.act("Stop", "muster cancel train")
		p.see(".roll .chip", "Stopped4")
		p.visit(allJobs)
		p.click(".jobs a[href*='@']", "train")
		p.act("Run again", "muster again train")
		p.see("h1", "Live")
		p.click(".troubles a", "Stopped")
		p.see("h1", "Stopped")
		p.keep("earlier-run")
	})
}

// TestHealing: the cause stays in view while a world restarts by itself, and after it gave up.
func TestHealing(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("--restart all --max-restarts 1 --backoff 10m")
		p := s.logIn()
		s.cue("train.2.fail", traceback)
		p.see(".jobs tr", "Restarting", "after a pause of 10m")
		p.visit("#/w/train")
		p.see(".why", "In 9m", "Rank 2 on gpu-b", lastLine)
		p.see(".facts", "1 of 1 used")
		p.keep("paused")
		p.act("Restart all", "--all")
		p.see("h1", "Live")
		p.click(".earlier a", "Show rank 2")
		p.see(".rank .output", "begins attempt 1", lastLine)
		p.click("button", "Show the latest run")
		p.see(".rank .output", "begins attempt 2")
		p.visit("#/w/train")
		p.click(".earlier .chip", "All ranks at that time")
		p.see(".earlier .output", "[2] "+lastLine)
		s.cue("train.1.fail", "the second failure")
		p.see("h1", "Failed")
		p.see(".why", "Rank 1 on gpu-a", "the second failure")
		p.see(".earlier", "Rank 2 on gpu-b")
		p.do(chromedp.Reload())
		p.see(".earlier .output", "[2] "+lastLine)
		p.miss(".earlier .output", "the second failure")
		p.keep("gave-up")
		p.visit("#/")
		p.see(".jobs tr", "trainFailed")
		p.miss(".needy, .badge.hurt", "")
	})
}

func TestKeysAndMouse(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("--on-failure keep")
		s.muster("world create other --procs 1")
		s.cue("train.1.fail", traceback)
		s.cue("train.3.fail", traceback)
		p := s.logIn()
		p.see(".jobs tr:first-child", "trainUnhealthy")
		for _, step := range []struct{ keys, address, selector, text string }{
			{"jjk" + kb.Enter, "#/w/train", ".roll", "2 ranks in trouble"},
			{"n", "#/w/train/1", ".rank h2", "Rank 1 Failed"},
			{"n", "#/w/train/3", ".rank .output", lastLine},
			{"np", "#/w/train/3", ".rank", "gpu-b"},
			{kb.Escape, "#/w/train", ".why", "First cause"},
			{"gq", "#/queue", "h1", "No job waits"},
			{"gu", "#/usage", ".lead", "Days are in UTC"},
			{"gh", "#/hosts", ".hosts tr", "gpu-b"},
			{"gc", "#/cluster", "h1", "3 of 3 servers are ready"},
			{"ge", "#/events", ".events li", "rank 3 ended"},
			{" ", "#/events", "button", "Resume"},
			{"t", "#/events", "[data-theme=dark]", ""},
			{"?", "#/events", "dialog", "Keys"},
			{kb.Escape + "gj", "#/jobs", "h1", "My jobs"},
			{"/gpu-b" + kb.Enter, "#/hosts/gpu-b", ".item", "ranks 2–3"},
			{"/rack=r1" + kb.Enter, "#/hosts/gpu-a", "h1", "gpu-a"},
			{"/team=vision" + kb.Enter, "#/w/train", "h1", "Unhealthy"},
			{"/rai/2" + kb.Enter, "#/w/train/2", ".rank h2", "Rank 2 Alive"},
		} {
			p.press(step.keys)
			p.at(step.address)
			p.see(step.selector, step.text)
		}
		p.clickAt(p.redSquares(2)[0])
		p.at("#/w/train/1")
		p.press(kb.ArrowLeft)
		p.at("#/w/train/0")
		p.click(".label", "team=vision")
		p.see(".jobs", "train")
		p.miss(".jobs", "other")

		p.click(".tabs a", "Hosts")
		p.click(".hosts a", "gpu-a")
		p.act("Cordon", "muster cordon gpu-a")
		p.see("h1", "Cordoned")
		p.click("button", "Drain")
		p.see("dialog p", "The drain waits for these jobs to end: train")
		p.confirm()
		p.see("h1", "Draining")
		p.click("button", "Stop its jobs")
		p.see("dialog button:disabled", "Stop")
		p.press("gpu-a")
		p.keep("drain")
		p.confirm()
		p.see("h1", "Drained")
		p.act("Uncordon", "muster uncordon gpu-a")
		p.see("h1", "Alive")
		p.visit("#/cluster")
		term := s.Term(s.ctx)
		p.act("Transfer leadership", "muster cluster transfer-leader")
		require.Greater(t, s.Term(s.ctx), term)
	})
}

// TestEvents filters the list, and holds it.
func TestEvents(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("--on-failure keep")
		s.cue("train.3.fail", traceback)
		p := s.logIn()
		p.visit("#/events")
		for _, filter := range []struct{ kind, shown, hidden string }{
			{"Trouble", "rank 3 ended", "started"}, {"Jobs", "created", "started"}, {"Ranks", "started", "created"},
			{"Hosts", "gpu-a", "train"}, {"Cluster", "lead", "gpu-a"}, {"All", "created", "no such text"},
		} {
			p.click(".chip", filter.kind)
			p.see(".events li", filter.shown)
			p.miss(".events li", filter.hidden)
		}
		p.click("main .field", "")
		p.press("CODE 17")
		p.at("#/events?q=CODE+17")
		p.see(".events li", "rank 3 ended")
		p.miss(".events li", "created")

		p.visit("#/events")
		p.click("button", "Pause")
		s.muster("world create unseen --open")
		p.until(`/Resume \([1-9]/.test(document.body.textContent)`)
		p.miss(".events li", "unseen")
		p.click("button", "Resume")
		p.see(".events li", "unseen")
	})
}

// TestJoinedRanks finds ranks that have joined by themselves. Then all fall silent, which engages
// the brake.
func TestJoinedRanks(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		p := s.logIn()
		s.muster("world create mesh --procs 12 --lease 3s --report-interval 500ms")
		var conns []*client.Client
		for rank := range uint32(12) {
			conn, err := client.New(s.Root())
			require.NoError(t, err)
			defer conn.Close()
			conns = append(conns, conn)
			_, err = conn.Join(s.ctx, client.MemberConfig{World: "mesh", Rank: rank, Machine: fmt.Sprint("edge-", rank)})
			require.NoError(t, err)
		}
		p.press("/edge-7" + kb.Enter)
		p.at("#/w/mesh/7")
		p.see(".rank .facts", "edge-7", "Last report")

		for _, conn := range conns {
			require.NoError(t, conn.Close())
		}
		p.see("[href='#/cluster'] .badge.failed", "")
		p.until(titleCountsRedBadges)
		p.click(".tabs a", "Cluster")
		p.see(".need .copy", "muster alarm release")
		p.see(".say", "Engaged")
		p.keep("brake")
		p.act("Release", "muster alarm release")
		p.miss(".say", "Engaged")
		p.miss(".need", "")
		p.visit("#/w/mesh/7")
		p.see(".rank h2", "Expired")
	})
}

// readAxe returns the script that a tab needs for accessible.
func readAxe(t *testing.T) string {
	axe, err := os.ReadFile(top + "/.build/ui/node_modules/axe-core/axe.min.js")
	if err != nil {
		t.Skip("no axe-core: run make test-browser")
	}
	return string(axe)
}

// accessible checks the page in both themes, and keeps their pictures.
func (p *tab) accessible(name string) {
	// The themes differ only in colours.
	for theme, options := range map[string]any{"light": struct{}{}, "dark": map[string]string{"runOnly": "color-contrast"}} {
		p.theme(theme)
		if found := eval[[]string](p, `(await axe.run({ ...$[0], resultTypes: ["violations"] })).violations
					.flatMap(v => v.nodes.map(n => v.id + ": " + n.html))`, options); len(found) > 0 {
			p.t.Errorf("%s, %s: %q", name, theme, found)
		}
		p.keep(name + "-" + theme)
	}
}

func TestAccessibility(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.train("--on-failure keep")
		s.cue("train.3.fail", traceback)
		p := s.open(s.url("#/"), axe)
		p.see("h1", "Log in")
		p.accessible("login")
		p.enterToken(s.muster("access add ada --role operator --lasting"))
		p.see(".jobs", lastLine)
		for name, fragment := range map[string]string{
			"jobs": allJobs, "world": "#/w/train", "rank": "#/w/train/3", "hosts": "#/hosts", "host": "#/hosts/gpu-b", "events": "#/events", "cluster": "#/cluster",
		} {
			p.visit(fragment)
			p.accessible(name)
		}
		p.press("/")
		p.see("#results", "train")
		p.accessible("find")
	})
}

// TestReader logs in with an invitation. A reader gets no buttons, and the server refuses their
// calls.
func TestReader(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("--on-failure keep")
		s.cue("train.3.fail", traceback)
		p := s.open(s.url("#/w/train/3"))
		p.refusals.Store(true)
		p.enterToken("guessed")
		p.see(".login [role=alert]", "not a Muster token")
		p.enterToken(s.muster("access add ann --role reader"))
		p.see("h1", "Save your token")
		token := eval[string](p, `document.querySelector(".copy").textContent`)
		p.click("button", "Continue")
		p.see(".rank", "Rank 3 Failed", traceback)
		for _, fragment := range []string{"#/w/train/3", "#/w/train", "#/hosts/gpu-b", "#/cluster", "#/events", "#/"} {
			p.visit(fragment)
			p.miss("button", "…")
		}
		meta := map[string][]byte{"id": []byte("0123456789abcdef")}
		for method, request := range map[string]map[string]any{
			"Stop": {"meta": meta, "worlds": []string{"train"}}, "Restart": {"meta": meta, "world": "train"},
		} {
			require.Equal(t, "permission_denied", eval[any](p, `(await import("/api.js")).call(...$).catch(e => e.code)`, "SystemService/"+method, request), method)
		}
		require.Equal(t, "{}", eval[string](p, "document.cookie + JSON.stringify(localStorage)"))

		p.click(".account", "ann")
		p.click("button", "Log out")
		p.miss("main", "train")
		p.do(chromedp.Reload())
		p.enterToken(token)
		p.see(".jobs", "train")
		s.muster("access revoke ann")
		p.see("main", "Your session has ended", "train")
	})
}

// TestEightTabs opens more tabs than a browser has connections. The cluster is open, so it needs no
// login.
func TestEightTabs(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		for range 8 {
			s.open("http://"+s.Addresses[0]+"/#/events").see(".events li", "lead")
		}
		first := s.tabs[0]
		first.until("document.hidden")
		s.muster("--insecure world create late --procs 1")
		first.front()
		first.see(".events li", "late")
		first.visit("#/w/late")
		first.act("Stop", "muster cancel late")
	}, func(c *cluster.Cluster) { c.Insecure = true })
}

// TestHostileText: markup stays text, and no text pushes a page out of shape.
func TestHostileText(t *testing.T) {
	t.Parallel()
	const (
		markup = `"'><img/src=//192.0.2.1/onerror=alert(1)><script>alert(2)</script>`
		host   = `<u>'$(id)#?@%`
	)
	wide := markup + strings.Repeat("W", 600)
	play(t, func(s *stage) {
		s.host(host, 2, "--label", "note="+wide)
		s.world("__proto__", "--procs 2 --on-failure keep", "--label", "<u>="+wide, "--label", "url=javascript:alert(3)", "--env", "TEXT="+wide)
		s.cue("__proto__.0.say", strings.Repeat("flood\n", 500_000)+"after the flood")
		s.cue("__proto__.1.fail", "\x1b]0;title\a10%\r\x1b[31m100%\x1b[0m \x00\xff\n\u202e"+wide)
		s.muster("cordon", host, "--reason", wide)
		p := s.logIn()
		p.see(".jobs .reason", markup)
		for _, screen := range []func(){p.laptop, p.phone} {
			screen()
			for i, fragment := range []string{
				"#/jobs", "#/w/__proto__", "#/w/__proto__/1", "#/events", "#/hosts", "#/hosts/" + url.QueryEscape(host),
			} {
				p.visit(fragment)
				p.see("main", markup)
				p.until(`!document.body.querySelector("img, script, u, a:not([href^='#/'])") && !/[\0\x1b\u202e]/.test(document.body.textContent)`)
				p.fits()
				if p.touch {
					p.keep(fmt.Sprint(i))
				}
			}
		}
		p.act("Uncordon", `muster uncordon '<u>'\''$(id)#?@%'`)
		p.see("main", "Images")

		digest := "sha256:" + strings.Repeat("1", 64)
		s.muster("world create boxed --procs 1 --on no=host --image 127.0.0.1:1/lab/train@"+digest, "--mount", "/<u>:/in:ro")
		p.visit("#/w/boxed")
		p.click("summary", "Specification")
		for _, text := range []string{"(the entry point of its image)", "127.0.0.1:1/lab/train", digest, "/<u>:/in:ro"} {
			p.see("main", text)
		}
		p.fits()

		p.visit("#/w/__proto__/1")
		p.see(".rank .output", "\n100% \ufffd\ufffd\n")
		p.visit("#/w/__proto__/0")
		p.see(".rank .output", "after the flood")
		s.cue("__proto__.0.say", strings.Repeat("flood\n", 2_000_000)+"after the second flood")
		p.see(".rank .output", "after the second flood")
		p.until("document.body.textContent.length < 100_000")

		p.refusals.Store(true)
		for _, fragment := range []string{"#/w/%", "#/w/__proto__@x", "#/w/__proto__/99999999", "#/constructor?status=x&q==", "#/w/" + url.QueryEscape(wide)} {
			p.visit(fragment)
			p.see("h1", "")
			p.fits()
		}
	})
}
