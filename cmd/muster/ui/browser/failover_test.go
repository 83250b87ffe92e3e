package browser

import (
	"errors"
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// noGap checks that the page has each event once. Their positions count without gaps.
func (p *tab) noGap() {
	p.t.Helper()
	positions := eval[[]int](p, `(await import("/source.js")).feed.events.map(e => Number(e.position))`)
	require.NotEmpty(p.t, positions)
	for i, position := range positions {
		require.Equal(p.t, positions[0]+i, position)
	}
}

// TestOutage kills the leader, then the majority, and then the server of the page.
func TestOutage(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.lead(s.Servers[1])
		p := s.logIn()
		p.refusals.Store(true)
		p.visit("#/cluster")
		p.until("window.sameDocument = true")

		require.NoError(t, s.Servers[1].Process.Kill())
		s.muster("world create before --procs 1")
		p.see(".nodes", "Unreachable")
		require.NoError(t, s.Servers[2].Process.Kill())
		p.see(".banner", "There is no leader.")
		p.keep("no-leader")
		p.visit("#/w/before")
		p.see(".why", "Missing")
		require.NoError(t, s.Servers[0].Process.Kill())
		p.see(".banner", "out of date", "n2")
		p.see("h1", "before")

		require.NoError(t, errors.Join(s.StartServer(s.Servers[1]), s.StartServer(s.Servers[2])))
		s.muster("world create unseen --procs 1")
		require.NoError(t, s.StartServer(s.Servers[0]))
		p.visit("#/events")
		p.see(".events", "before", "unseen")
		p.miss(".banner", "")
		p.until("window.sameDocument")
		p.noGap()
	})
}

// fastClock gives a page the function pass. It advances the page's clock in steps of 15 s, each
// with the periodic timers and a frame. Deadlines of requests stay in real time.
const fastClock = `{
	const now = performance.now.bind(performance), every = setInterval, timers = [];
	let ahead = 0;
	performance.now = () => now() + ahead;
	window.setInterval = (f, ms) => timers.push(f) && every(f, ms);
	window.pass = async minutes => {
		for (let i = 0; i < 4 * minutes; i++) {
			ahead += 15_000;
			timers.forEach(f => f());
			await new Promise(requestAnimationFrame);
		}
		return true;
	};
}`

// TestOpenForAnHour leaves a page open that follows output, with a leader change every three
// minutes of its clock. Every fifth leader is killed, which also hits the server of the page.
func TestOpenForAnHour(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("")
		s.lead(s.Servers[0])
		p := s.logIn(fastClock)
		p.refusals.Store(true)
		p.visit("#/w/train/0")
		var heap float64
		var before map[string]float64
		written := "begins attempt 1"
		for change := 1; change <= 20; change++ {
			if old := s.Servers[(change-1)%3]; change%5 == 0 {
				require.NoError(t, errors.Join(old.Process.Kill(), s.StartServer(old), s.AwaitHealthy(s.ctx)))
			}
			s.lead(s.Servers[change%3])
			name := fmt.Sprint("change-", change)
			s.muster("world create --open", name)
			s.cue("train.0.say", name)
			written += "\n" + name
			p.until("await pass(3)")
			p.see(".rank .output", written)
			if change == 4 {
				heap, before = p.heap(), p.metrics()
			}
		}
		p.miss(".banner", "")
		p.until("performance.now() > 3600_000")
		grown, after := p.heap()-heap, p.metrics()
		t.Logf("the heap has grown by %.0f kB, the DOM from %.0f to %.0f nodes", grown/1e3, before["Nodes"], after["Nodes"])
		require.Less(t, grown, 1.5e6)
		require.Less(t, after["Nodes"], before["Nodes"]+200)
		require.Less(t, after["JSEventListeners"], before["JSEventListeners"]+10)

		p.visit("#/events")
		p.see(".events", "change-20")
		p.noGap()
		p.until(`(await import("/source.js")).feed.events.filter(e => e.kind === "KIND_LEADER").length > 20`)
		p.visit("#/cluster")
		p.do(chromedp.Reload())
		p.see(".note", "times in five minutes")
		p.keep("leaders")
	})
}
