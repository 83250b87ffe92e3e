package browser

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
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
		p.visit("#/queue")
		p.see("main", "The queue order is unavailable", "No limits are set")
		p.visit("#/jobs")
		p.see(".lead", "needs a leader")
		p.see(".jobs a", "before")
		p.visit("#/usage")
		p.see("main", "No jobs used the pool's hosts")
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

var hour = flag.Duration("hour", 0, "real time for which TestOpenForAnHour keeps its page open (0: a simulated hour)")

// counters counts the frames of a page and its calls, and keeps the calls that are in flight.
const counters = `{
	const send = fetch, frame = requestAnimationFrame;
	Object.assign(window, { calls: 0, draws: 0, inFlight: new Set() });
	window.requestAnimationFrame = f => (draws++, frame(f));
	window.fetch = (...args) => {
		const call = send(...args), done = () => inFlight.delete(call);
		calls++;
		inFlight.add(call);
		call.then(done, done);
		return call;
	};
}`

// fastClock gives a page the function pass. It advances the page's clock by seconds, each with the
// periodic timers, their calls and a frame. Deadlines of requests stay in real time.
const fastClock = `{
	const now = performance.now.bind(performance), every = setInterval, timers = [];
	let ahead = 0;
	performance.now = () => now() + ahead;
	window.setInterval = (f, ms) => timers.push(f) && every(f, ms);
	window.requestAnimationFrame = f => scheduler.postTask(f);
	window.pass = async seconds => {
		document.body.style.visibility = "hidden"; // painting would take most of the time
		for (let i = 0; i < seconds; i++) {
			ahead += 1000;
			timers.forEach(f => f());
			await Promise.allSettled(inFlight);
			await new Promise(done => setTimeout(done));
		}
		document.body.style.visibility = "";
		return true;
	};
}`

// TestOpenForAnHour leaves a page open that follows output, with a leader change every three
// minutes of its clock. Every fifth leader is killed, which also hits the server of the page. The
// page has all the events and lines that it keeps before the first measurement. After that only
// compiled code grows, so a leak of 200 bytes per call or frame is noticed.
func TestOpenForAnHour(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("")
		s.lead(s.Servers[0])
		scripts := []string{fastClock, counters}
		if *hour > 0 {
			scripts = scripts[1:]
		}
		p := s.logIn(scripts...)
		p.refusals.Store(true)
		p.visit("#/w/train/0")
		measure := func() map[string]float64 {
			p.until(`(await import("/source.js")).feed.events.length === 2000`)
			p.until(`document.querySelector(".rank .output").textContent.split("\n").length === 1999`)
			heap, m := p.heap(), p.metrics()
			m["heap"], m["calls"], m["draws"] = heap, eval[float64](p, "calls"), eval[float64](p, "draws")
			return m
		}
		var before map[string]float64
		began, last := time.Now(), "begins attempt 1"
		for change := 1; change <= 20; change++ {
			if old := s.Servers[(change-1)%3]; change%5 == 0 {
				require.NoError(t, errors.Join(old.Process.Kill(), s.StartServer(old), s.AwaitHealthy(s.ctx)))
			}
			term := s.Term(s.ctx)
			s.lead(s.Servers[change%3])
			p.until(`(await import("/source.js")).feed.events.some(e => e.kind === "KIND_LEADER" && Number(e.raftTerm) >= $[0])`, term)
			name := fmt.Sprint("change-", change)
			s.muster("world create --open", name)
			if change <= 4 {
				s.causeEvents(500)
			} else {
				s.causeEvents(50)
			}
			lines := strings.Repeat("\nanother step of "+name, 600) + "\n" + name
			s.cue("train.0.say", lines[1:])
			if *hour > 0 {
				time.Sleep(time.Until(began.Add(*hour / 20 * time.Duration(change))))
			} else {
				p.until("await pass(180)")
			}
			p.see(".rank .output", last+lines)
			p.noGap()
			t.Logf("%s: %.0f kB of heap after %v", name, p.heap()/1e3, time.Since(began).Round(time.Second))
			if last = name; change == 5 {
				before = measure()
			}
		}
		p.miss(".banner", "")
		grown := measure()
		for name := range grown {
			grown[name] -= before[name]
		}
		t.Logf("after %v, %.0f calls and %.0f frames: %+.0f kB of heap, %+.0f nodes, %+.0f listeners",
			time.Since(began).Round(time.Second), grown["calls"], grown["draws"], grown["heap"]/1e3, grown["Nodes"], grown["JSEventListeners"])
		if *hour == 0 {
			require.Greater(t, min(grown["calls"], grown["draws"]), 2000.0)
		}
		require.Less(t, grown["heap"], 500e3)
		require.Less(t, grown["Nodes"], 200.0)
		require.Less(t, grown["JSEventListeners"], 10.0)

		p.visit("#/events")
		p.see(".events", "change-20")
		if *hour == 0 {
			p.visit("#/cluster")
			p.do(chromedp.Reload())
			p.see(".note", "times in five minutes")
			p.keep("leaders")
		}
	})
}

// causeEvents cordons and uncordons a host.
func (s *stage) causeEvents(n int) {
	for i := range n {
		s.await("a change of gpu-b", func() bool {
			_, err := s.Client.Cluster().ScheduleHost(s.ctx, &musterv1.ScheduleHostRequest{
				Host: "gpu-b", State: musterv1.Scheduling_State(1 - i%2),
			})
			return err == nil
		})
	}
}
