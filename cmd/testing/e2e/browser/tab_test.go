package browser

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/heapprofiler"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
)

// tab is a page of the browser. Its methods wait for what they need.
type tab struct {
	t     *testing.T
	ctx   context.Context
	touch bool

	received, streamed atomic.Int64 // bytes from calls of the API, and from its stream
	refusals           atomic.Bool  // whether the test expects requests to fail

	mu       sync.Mutex
	problems []string
}

var delay = flag.Duration("delay", 0, "longest random delay of a page's calls, which shows whether a test acts too early")

// delayed is the script of -delay. Most calls stay quick, so that they overtake the others.
const delayed = `{
	const send = fetch, pause = () => new Promise(done => setTimeout(done, %d * Math.random() ** 4));
	window.fetch = (...args) => pause().then(() => send(...args)).finally(pause);
}`

// open opens a tab in front of the others. The scripts run before those of each page.
func (s *stage) open(url string, scripts ...string) *tab {
	ctx := s.browser
	if len(s.tabs) > 0 {
		ctx, _ = chromedp.NewContext(s.browser, chromedp.WithNewWindow(false)) // it ends with its parent
	}
	p := &tab{t: s.t, ctx: ctx}
	s.tabs = append(s.tabs, p)
	require.NoError(s.t, chromedp.Listen(ctx, p.listener(s.Addresses[0])))
	if *delay > 0 {
		scripts = append([]string{fmt.Sprintf(delayed, delay.Milliseconds())}, scripts...)
	}
	for _, script := range scripts {
		call(p, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: script})
	}
	call(p, performance.Enable, performance.EnableParams{TimeDomain: "threadTicks"})
	p.laptop()
	p.front()
	p.do(chromedp.Navigate(url))
	return p
}

func (p *tab) listener(server string) func(any) {
	urls := map[network.RequestID]string{}
	return func(event any) {
		switch e := event.(type) {
		case *runtime.EventExceptionThrown, *runtime.EventConsoleAPICalled, *page.EventJavascriptDialogOpening:
			p.complain(e)
		case *log.EventEntryAdded:
			// A page learns from the status 401 that it needs a login. An election can cause a 503.
			expected := e.Entry.Source == "network" && (p.refusals.Load() || regexp.MustCompile(`status of (401|503)`).MatchString(e.Entry.Text))
			if !expected && e.Entry.Level != "verbose" {
				p.complain(e)
			}
		case *network.EventRequestWillBeSent:
			urls[e.RequestID] = e.Request.URL
			if to, err := url.Parse(e.Request.URL); err != nil || to.Host != server && to.Scheme != "data" {
				p.complain("a request to " + e.Request.URL)
			}
		case *network.EventDataReceived:
			if strings.HasSuffix(urls[e.RequestID], "/Watch") {
				p.streamed.Add(e.DataLength)
			} else if strings.Contains(urls[e.RequestID], "/muster.v1.") {
				p.received.Add(e.DataLength)
			}
		}
	}
}

func (p *tab) complain(problem any) {
	text, _ := json.Marshal(problem)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.problems = append(p.problems, fmt.Sprintf("%.800s", text))
}

func (p *tab) complaints() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.problems[:min(len(p.problems), 3)])
}

func call[P, R any](p *tab, command cdp.Command[P, R], params P) R {
	p.t.Helper()
	result, err := chromedp.Call(p.ctx, command, params)
	require.NoError(p.t, err)
	return result
}

func (p *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	require.NoError(p.t, chromedp.Do(p.ctx, actions...))
}

// eval evaluates an expression, in which $ has the arguments.
func eval[T any](p *tab, expression string, args ...any) T {
	p.t.Helper()
	list, _ := json.Marshal(args)
	result, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](fmt.Sprintf("(async $ => %s)(%s)", expression, list), chromedp.EvalAwaitPromise))
	require.NoError(p.t, err)
	return result
}

// until waits until an expression is true.
func (p *tab) until(expression string, args ...any) {
	p.t.Helper()
	if !poll(func() bool { return eval[bool](p, "Boolean("+expression+")", args...) }) {
		p.keep("failed")
		// The cause comes last, since the end of a log is what gets read.
		p.t.Logf("the page shows: %.2500s", eval[string](p, `location.hash + document.body.innerText.replace(/\n+/g, " | ")`))
		p.t.Fatalf("timeout while waiting for %s with %v; problems: %q", expression, args, p.complaints())
	}
}

// match finds a visible element by a selector and a part of its text.
const match = `[...document.querySelectorAll($[0])].find(e => e.checkVisibility() && e.textContent.includes($[1]))`

func (p *tab) see(selector string, texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		p.until(match, selector, text)
	}
}

func (p *tab) miss(selector, text string) {
	p.t.Helper()
	p.until("!"+match, selector, text)
}

// seeAtOnce is see for elements that the user need not scroll to.
func (p *tab) seeAtOnce(selector, text string) {
	p.t.Helper()
	p.until(`(box => box?.top >= 0 && box.bottom <= innerHeight - 50)(`+match+`?.getBoundingClientRect())`, selector, text)
}

func (p *tab) at(fragment string) {
	p.t.Helper()
	p.until("location.hash === $[0]", fragment)
}

// visit goes to a page and waits for its data.
func (p *tab) visit(fragment string) {
	p.t.Helper()
	eval[bool](p, `location.hash === $[0] || new Promise(done => { onhashchange = () => done(true); location.hash = $[0] })`, fragment)
	p.miss(".loading", "")
}

// focus gives an element the keyboard. chromedp.Focus would also match the selector as plain text.
func (p *tab) focus(selector, text string) {
	p.t.Helper()
	p.until(`(e => e && (e.focus(), e === document.activeElement))(`+match+`)`, selector, text)
}

// click clicks or taps an element. New data can move or replace it in between, so a click that
// misses is discarded and repeated.
func (p *tab) click(selector, text string) {
	p.t.Helper()
	require.True(p.t, poll(func() bool {
		p.until(`window.target = `+match, selector, text)
		p.clickAt(eval[[2]float64](p, `{
			window.hit = undefined;
			window.judge ??= e => { if (!(hit = target.contains(e.target))) e.preventDefault(), e.stopPropagation() };
			addEventListener("click", judge, { capture: true, once: true });
			target.scrollIntoView({ block: "nearest" });
			const box = target.getClientRects()[0] ?? new DOMRect();
			return [box.x + box.width / 2, box.y + box.height / 2];
		}`))
		p.until("hit !== undefined || !target.isConnected") // an element that vanishes under the mouse gets no click
		return eval[bool](p, "hit === true")
	}), "cannot click %s %s", selector, text)
}

func (p *tab) clickAt(at [2]float64) {
	if p.touch {
		p.do(chromedp.TapXY(at[0], at[1]))
	} else {
		p.do(chromedp.MouseClickXY(at[0], at[1]))
	}
}

// act presses a button, checks the command that the dialog names, and confirms.
func (p *tab) act(button, command string) {
	p.t.Helper()
	p.click("main button", button)
	p.see("dialog .copy", command)
	p.confirm()
}

// confirm presses the first button of a dialog, and again if an election got in the way.
func (p *tab) confirm() {
	p.t.Helper()
	const button = "dialog .acts button:first-child:enabled"
	require.True(p.t, poll(func() bool {
		p.click(button, "")
		p.miss("dialog button:disabled", "")
		return eval[bool](p, `!document.querySelector("dialog")`)
	}), "the server refuses the act")
}

// press presses keys. Unlike chromedp.KeyEvent, it types nothing if the page prevents that.
func (p *tab) press(keys string) {
	for _, r := range keys {
		key := kb.Keys[r]
		event := input.DispatchKeyEventParams{Type: "keyDown", Key: key.Key, Code: key.Code, Text: key.Text, WindowsVirtualKeyCode: key.Windows}
		call(p, input.DispatchKeyEvent, event)
		event.Type = "keyUp"
		call(p, input.DispatchKeyEvent, event)
	}
}

// enterToken fills in the login.
func (p *tab) enterToken(token string) {
	p.t.Helper()
	p.see(".login input:focus", "")
	p.until("!document.activeElement.select()")
	call(p, input.InsertText, input.InsertTextParams{Text: token})
	p.press(kb.Enter)
}

func (p *tab) front() { call(p, page.BringToFront, cdp.Empty{}) }

func (p *tab) laptop() {
	p.touch = false
	p.do(chromedp.EmulateViewport(1280, 800))
}

func (p *tab) phone() {
	p.touch = true
	p.do(chromedp.EmulateViewport(390, 760, chromedp.EmulateMobile, chromedp.EmulateTouch))
}

func (p *tab) theme(name string) {
	call(p, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: name}}})
	p.see("html[data-theme="+name+"]", "")
}

// fits checks that the page needs no horizontal scrolling.
func (p *tab) fits() {
	p.t.Helper()
	p.until("document.documentElement.scrollWidth <= document.documentElement.clientWidth")
}

// redSquares waits until the roll has n spots in the colour of a failure. It returns a point of
// each in the window.
func (p *tab) redSquares(n int) (spots [][2]float64) {
	p.t.Helper()
	p.see(".roll canvas", "")
	poll(func() bool {
		spots = eval[[][2]float64](p, `{
			const roll = document.querySelector(".roll canvas"), { width, height } = roll, spots = [];
			roll.scrollIntoView({ block: "nearest" });
			const g = new OffscreenCanvas(width, height).getContext("2d"), box = roll.getBoundingClientRect();
			g.drawImage(roll, 0, 0);
			g.fillStyle = getComputedStyle(roll).getPropertyValue("--failed");
			g.fillRect(0, 0, 1, 1);
			new Uint32Array(g.getImageData(0, 0, width, height).data.buffer).forEach((pixel, i, all) => {
				const x = box.x + i % width + 4, y = box.y + i / width + 4;
				if (i && pixel === all[0] && spots.every(s => Math.abs(s[0] - x) > 38 || y - s[1] > 38)) spots.push([x, y]);
			});
			return spots;
		}`)
		return len(spots) == n
	})
	require.Len(p.t, spots, n)
	return spots
}

// metrics returns the browser's metrics of the tab.
func (p *tab) metrics() map[string]float64 {
	values := map[string]float64{}
	for _, m := range call(p, performance.GetMetrics, cdp.Empty{}).Metrics {
		values[m.Name] = m.Value
	}
	return values
}

// heap collects garbage and returns the bytes that scripts still use.
func (p *tab) heap() float64 {
	call(p, heapprofiler.CollectGarbage, cdp.Empty{})
	used := call(p, runtime.GetHeapUsage, cdp.Empty{})
	return used.UsedSize + used.BackingStorageSize
}

// keep saves a picture for people to look at. No test compares it.
func (p *tab) keep(name string) {
	p.picture(filepath.Join(top, ".build/console", p.t.Name()+"-"+name), "png")
}

func (p *tab) picture(name string, format page.CaptureScreenshotFormat) {
	shot := call(p, page.CaptureScreenshot, page.CaptureScreenshotParams{Format: format})
	require.NoError(p.t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(p.t, os.WriteFile(name+"."+string(format), shot.Data, 0o644))
}
