package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
)

// member adds an operator of a team, and returns a stage whose commands act as that one.
func (s *stage) member(name, team string) *stage {
	return s.as(s.muster("access add --role operator --lasting --team", team, name))
}

// as returns a stage whose commands use a token.
func (s *stage) as(token string) *stage {
	group := &local.Group{Env: append(slices.Clone(s.Env), "MUSTER_TOKEN="+token)}
	return &stage{Cluster: &cluster.Cluster{Group: group, Muster: s.Muster}, t: s.t, ctx: s.ctx}
}

// share lets two teams fill two hosts of four GPUs, and three more worlds wait.
func (s *stage) share() {
	for _, name := range []string{"gpu-a", "gpu-b"} {
		s.host(name, 4, "--devices", "0-3", "--cpus", "32", "--memory", "256G")
	}
	s.muster("team set vision --gpus 8 --weight 2 --max-time 7d")
	s.muster("team set audio --gpus 2 --max-gpus 4 --default-time 12h")
	ann, bob := s.member("ann", "vision"), s.member("bob", "audio")
	ann.world("train", "--procs 5 --gpus 1 --cpus 2.5 --memory 16G --time 4h --warn USR1@5m")
	bob.world("speech", "--procs 2 --gpus 1")
	ann.muster("world create large --procs 3 --gpus 1 --time 8h -- ./train")
	bob.muster("world create tune --priority=-1 --procs 1 --gpus 1 -- ./train")
	ann.muster("world create eval --priority=-1 --procs 2 --gpus 0 --on rack=r9 -- ./train")
}

// TestQueue follows the worlds of two teams through the queue and into the usage.
func TestQueue(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		p := s.logIn(axe)
		p.visit("#/usage")
		p.see("main", "No jobs used the pool's hosts")
		p.visit("#/queue")
		p.see("main", "No job waits for hosts.", "muster team set")
		s.share()
		p.see(".head", "3 jobs wait", "7 of 8 GPUs in use: ann 5, bob 2", "recent usage")
		p.see(".queue tbody tr:first-child", "1 large", "3 GPUs", "ann", "vision", "by ")
		p.see(".queue tr", "team audio", "2 slots, priority -1", "no host in service meets its requirements")
		p.see(".grid tr", "audio2 / 2, at most 4", "vision5 / 8", "12h", "7d")
		p.accessible("queue")

		p.click(".queue a", "large")
		p.see(".why", "Position 1 of 3, starts ", "by ")
		p.keep("waiting")
		p.visit("#/w/train")
		p.click("summary", "Placement")
		p.click("summary", "Specification")
		p.see(".facts div", "Ownerann", "Teamvision", "1 per rank, 5 held", "2.5 per rank", "16 GiB per rank", " of 4h used",
			"USR1, 5m before")
		p.keep("world")
		p.visit("#/")
		p.see(".jobs tr", "bobaudio")
		p.keep("jobs")
		p.visit("#/hosts")
		p.see(".hosts tr", "4 / 4 GPUs", " / 32", "GiB / 256 GiB")
		p.keep("hosts")

		p.visit("#/usage")
		p.see(".users tr", "visionann", "audiobob")
		p.see(".chart rect", "vision", "audio")
		p.keep("usage")

		p.phone()
		p.visit("#/queue")
		p.see(".queue .reason", "no host in service meets its requirements")
		p.fits()
		p.keep("phone")
		s.muster("world stop train")
		p.see("h1", "2 jobs wait")
		p.miss(".queue", "large")
	})
}

// TestUnequalPlaces: each host has a block of its own among the squares of the ranks.
func TestUnequalPlaces(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.host("gpu-a", 1)
		s.host("gpu-b", 3)
		s.host("gpu-c", 2)
		s.world("train", "--procs 6")
		p := s.logIn(`{
			const fillText = CanvasRenderingContext2D.prototype.fillText;
			window.painted = new Set();
			CanvasRenderingContext2D.prototype.fillText = function (text, ...at) { painted.add(text); fillText.call(this, text, ...at) };
		}`)
		p.visit("#/w/train")
		p.click("summary", "Placement")
		p.see(".facts div", "Ranks per host1 to 3")
		p.until(`$.every(host => painted.has(host))`, "gpu-a", "gpu-b", "gpu-c")
		p.keep("world")
	})
}

// TestPreemption watches a world that is preempted after a save, and one that reaches its limit.
func TestPreemption(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.host("gpu-a", 1)
		s.muster("cluster set min-run=1s")
		s.muster("world create low --procs 1 --preemptible -- sh -c", `save() { echo "$1 save" >"$MUSTER_PROGRESS"; sleep 1; echo $1 >"$MUSTER_PROGRESS"; }
			save 1; sleep 1; touch saved; until [ -e save ]; do sleep 0.1; done; save 2; sleep 600`)
		s.await("the first save", func() bool { _, err := os.Stat(filepath.Join(s.Dir, "saved")); return err == nil })
		p := s.logIn()
		p.visit("#/w/low")
		s.muster("world create urgent --procs 1 --priority 1 --time 1h -- ./train")
		p.see(".lead", "about to be preempted")
		p.see(".why .next", "its next save")
		p.click("summary", "Timeline")
		p.see(".events li", "preemption")
		p.keep("pending")
		s.cue("save", "")
		p.see(".why", "Preempted by another job", "Position 1 of 1")
		p.click("summary", "Placement")
		p.see(".facts div", "HostsNone")
		p.miss(".why", "in the queue")
		p.keep("preempted")

		s.muster("world wait --for live urgent")
		s.muster("world update urgent --time 1s")
		p.visit("#/w/urgent")
		p.see("h1", "Failed")
		p.see(".why h2", "Time limit")
		p.click("summary", "Timeline")
		p.see(".events li", "time limit")
		p.keep("time-limit")
	})
}

// answering returns a script that answers the calls of some methods in place of the server.
func answering(methods string, status int, body string) string {
	return fmt.Sprintf(`{
		const send = fetch;
		window.fetch = async (path, options) => !/\/(%s)$/.test(path) ? send(path, options)
			: Response.json((%s)(JSON.parse(options.body)), { status: %d });
	}`, methods, body, status)
}

// pastUsage is the usage of eight teams over the requested period, which no test can wait for. Team
// number i has held 10 * (i + 1) GPU hours on five days of each week, and lost a tenth.
const pastUsage = `request => {
	const today = Math.floor(Date.now() / 864e5), days = [], totals = [];
	["", "audio", "<u>x</u>", "robots", "speech", "climate", "language", "vision"].forEach((team, i) => {
		const ms = 36e6 * (i + 1), usage = n => ({ team, gpuMs: "" + n * ms, slotMs: "" + 2 * n * ms, lostGpuMs: "" + n * ms / 10 });
		let n = 0;
		for (let day = request.sinceUnixMs / 864e5; day <= today; day++) if ((today - day + 6) % 7 < 5) n++, days.push({ day, ...usage(1) });
		totals.push({ owner: "ann", ...usage(n - 1) }, { owner: "bob", ...usage(1) });
	});
	return { days, totals };
}`

func TestUsageChart(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		p := s.logIn(axe, answering("Usage", 200, pastUsage))
		bars := func(n int) { p.until(`document.querySelectorAll(".chart rect").length === $[0]`, n) }
		p.visit("#/usage")
		p.see(".chart", "vision: 80 GPU hours", "other teams: 30 GPU hours", "<u>x</u>")
		p.keep("month")
		p.click(".chip", "7 days")
		p.at("#/usage?days=7")
		p.see("h1", "1,800 GPU hours and 3,600 slot hours.")
		p.see(".users tr", "visionall users40040 (10.0%)800", "visionbob808 (10.0%)160", "no team")
		bars(5 * 7)
		p.click("summary", "Show the numbers")
		p.see("details tr", "other teams", "30")
		p.accessible("week")
		p.click(".chip", "Slot hours")
		p.click(".chip", "vision")
		bars(5)
		p.see(".chart", "vision: 160 slot hours")
		p.miss(".users", "climate")

		p.phone()
		p.visit("#/usage?days=400")
		p.until(`document.querySelectorAll(".chart rect").length > 1000 && !document.querySelector("main u")`)
		p.fits()
		p.keep("phone")
	})
}

// noLeader makes a page take the cluster for one without a leader.
var noLeader = answering("Status", 200, `() => ({ state: {} })`)

func TestQueueWithoutLeader(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		p := s.logIn(noLeader)
		p.visit("#/queue")
		p.see(".lead", "has no leader")
		p.click(".lead a", "Show the pending jobs")
		p.at(allJobs + "&status=STATUS_PENDING")
	})
}
