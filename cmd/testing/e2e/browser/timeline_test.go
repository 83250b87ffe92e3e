package browser

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// gpuHosts joins simulated hosts, whose names have a format.
func (s *stage) gpuHosts(format string, count, gpus int) {
	const perConnection = 50
	devices := strings.Fields("0 1 2 3 4 5 6 7")[:gpus]
	var joins errgroup.Group
	for first := 1; first <= count; first += perConnection {
		conn, err := client.New(s.Root())
		require.NoError(s.t, err)
		s.t.Cleanup(func() { _ = conn.Close() })
		joins.Go(func() (err error) {
			for i := first; i < first+perConnection && i <= count && err == nil; i++ {
				name := fmt.Sprintf(format, i)
				_, err = conn.Join(s.ctx, client.MemberConfig{
					Machine: name, Key: "key of " + name, Address: "tcp:" + name, Host: simulated{&sync.Map{}},
					Offer: &musterv1.HostSpec{Slots: uint32(gpus), Devices: devices, Features: []string{"gpus", "notices"}},
				})
			}
			return err
		})
	}
	require.NoError(s.t, joins.Wait())
}

// submit submits a job with one GPU for each rank.
func (s *stage) submit(name string, gpus int, flags string) {
	s.t.Helper()
	s.muster(fmt.Sprintf("submit --export NONE --name %s --procs %d --gpus 1 %s -- ./train", name, gpus, flags))
}

// lab fills six hosts of four GPUs, and returns the token of ann. She does not see the team audio.
func (s *stage) lab() (token string) {
	s.gpuHosts("gpu%d", 6, 4)
	token = s.muster("access add ann --role operator --team vision --lasting")
	ann, bob, erin, dan := s.as(token), s.member("bob", "vision"), s.member("erin", "vision"), s.member("dan", "audio")
	bob.submit("pretrain", 8, "--time 5h")
	erin.submit("diffusion", 4, "--time 2h")
	dan.submit("speech", 4, "--time 3h")
	erin.submit("ablation", 3, "--time 80m")
	ann.submit("probe", 2, "--time 150m")
	dan.submit("codec", 2, "--time 4h")
	s.muster("drain gpu6 --by 6h --backfill")
	ann.submit("finetune", 8, "--time 3h")
	erin.submit("sweep", 2, "--time 90m --array 1-12")
	bob.submit("evaluate", 4, "--time 2h")
	return token
}

func (s *stage) viewQueue(token string, scripts ...string) *tab {
	p := s.open(s.url("#/queue"), scripts...)
	p.enterToken(token)
	return p
}

// TestTimeline_OfALab: a user sees who has the GPUs and when her turn is, but nothing of another
// team's jobs.
func TestTimeline_OfALab(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		token := s.lab()
		p := s.viewQueue(token, axe)
		p.see(".head", "3 jobs wait", "23 of 24 GPUs in use: bob 8, erin 7, ann 2, others 6")
		p.see(".queue .own", "finetune")
		p.until(`/(about|by) .*\d:\d\d/.test(document.querySelector(".queue .own").textContent)`)
		p.see(".queue tr", "sweep (12 tasks)2 GPUs each")
		p.see(".plan .label-of", "gpu1", "gpu6drains ")
		p.see(".plan .runs:not(.own)", "pretrain (bob)", "others")
		p.see(".plan .runs.own", "probe")
		p.see(".plan .expected.own", "finetune")
		p.see(".plan .drain", "")
		p.see(".caption", "finetune (yours): ", "starts about ")
		require.NotRegexp(t, "speech|codec|dan|audio", eval[string](p, `document.querySelector(".plan").outerHTML`))
		p.accessible("desktop")

		p.until(`document.querySelectorAll(".plan button:not([tabindex='-1'])").length === 1`)
		p.focus(".plan button", "pretrain")
		p.see(".caption", "pretrain (bob): 4 GPUs on gpu1, running since ")
		p.press(kb.ArrowDown)
		p.see(".caption", "pretrain (bob): 4 GPUs on gpu2")
		p.press(kb.ArrowRight)
		p.see(".caption", "on gpu2, starts about ")
		p.press(kb.ArrowLeft)
		p.click(".caption a", "Open the job")
		p.at("#/w/pretrain")

		p.theme("light")
		p.phone()
		p.visit("#/queue")
		p.see(".plan .expected.own", "finetune")
		p.fits()
		p.keep("phone")
		p.click(".plan button", "diffusion")
		p.seeAtOnce(".caption", "diffusion (erin)")
		p.click(".chip", "8 days")
		p.at("#/queue?hours=192")

		const markup = "<u>no data</u>"
		s.as(token).muster("hold finetune --reason", markup)
		p.visit("#/queue")
		p.see(".head", "2 jobs wait", "1 job is held")
		p.see(".queue .own", "is held by ann", markup)
		p.miss(".plan", "finetune")
		p.miss("main u", "")
		p.click(".queue a", "finetune")
		p.see(".why", markup)

		s.muster("cluster set visibility=pool")
		p.visit("#/queue")
		p.see(".head", "dan 6")
		p.see(".plan .runs", "(dan)")
		p.miss("main", "speech")
		s.member("eve", "audio").submit("secret", 8, "--time 1h")
		p.see(".queue tr", "eveaudio")
		p.miss(".queue a", "#")
		p.visit(allJobs)
		p.see(".jobs tr", "eveaudio")
		p.visit("#/hosts")
		p.see(".hosts tr", "(dan)")
		p.miss("main", "speech")

		s.muster("drain gpu1 --by 1h --backfill")
		p.visit(allJobs)
		p.see(".jobs tr", "Drain planned")
	})
}

// TestTimeline_OfALargePool checks the rows of teams, and that the page stays small.
func TestTimeline_OfALargePool(t *testing.T) {
	play(t, func(s *stage) {
		s.gpuHosts("node-%04d", 1000, 8)
		for i, team := range []string{"language", "vision", "robots", "climate", "audio"} {
			user := s.member("user"+fmt.Sprint(i), team)
			for n := range 4 {
				user.submit(fmt.Sprint(team, n), 8*(80-15*i), fmt.Sprintf("--time %dm", 100+130*n+25*i))
			}
		}
		for i, team := range []string{"language", "vision", "robots"} {
			s.member("late"+fmt.Sprint(i), team).submit(team+"-next", 1600-400*i, fmt.Sprintf("--time %dh", 5-i))
		}
		token := s.muster("access add ada --role operator --lasting")
		s.as(token).submit("pretrain", 1024, "--time 4h")
		s.as(token).submit("sweep", 64, "--time 1h --array 1-20")
		for i := 961; i <= 968; i++ {
			s.muster(fmt.Sprintf("drain node-%04d --by 9h --backfill", i))
		}
		p := s.viewQueue(token)
		p.see(".head", "8,000 of 8,000 GPUs in use: user0 2,560, ")
		p.see(".plan .label-of", "pretrain", "language", "audio")
		p.see(".plan .expected.own", "pretrain")
		p.see(".plan .sum .runs", "")
		p.see(".plan .sum .expected", "")
		p.miss(".plan", "node-")
		p.keep("desktop")
		require.Less(t, eval[int](p, `document.querySelectorAll(".plan *").length`), 600)
		require.Less(t, p.heap(), 10e6)
		began, before := time.Now(), p.received.Load()
		s.await("an idle page below 2 kB/s", func() bool {
			return time.Since(began) > 4*time.Second && float64(p.received.Load()-before) < 2000*time.Since(began).Seconds()
		})
		t.Logf("an idle page: %.0f bytes/s", float64(p.received.Load()-before)/time.Since(began).Seconds())

		p.phone()
		p.fits()
		p.keep("phone")
	})
}
