package browser

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

var pictures = flag.String("pictures", "", "directory for the pictures of the documentation")

// simulated is a host without programs. It stores each rank under its number.
type simulated struct{ ranks *sync.Map }

func (h simulated) Accept(r *client.Rank) error {
	h.ranks.Store(int(r.Order.GetProc().GetRank()), r)
	return nil
}
func (simulated) Spawn(r *client.Rank)                               { r.Started() }
func (simulated) Resume(*client.Rank) bool                           { return false }
func (simulated) Forget(*client.Rank)                                {}
func (simulated) StopRank(r *client.Rank, _ time.Duration, _ string) { r.Exited(&musterv1.Exit{}) }
func (simulated) SignalRank(*client.Rank, syscall.Signal)            {}
func (simulated) WorldEnded(*musterv1.WorldEnded)                    {}

// climate starts a world of 100,000 ranks. A real agent runs the first 16, since it has the fewest
// slots. Rank 11 fails first, and then four simulated ones.
func (s *stage) climate() (ranks *sync.Map) {
	ranks = &sync.Map{}
	s.host("node-0000", 16)
	var joins errgroup.Group
	for first := 1; first <= 1600; first += 50 {
		conn, err := client.New(s.Root())
		require.NoError(s.t, err)
		s.t.Cleanup(func() { _ = conn.Close() })
		joins.Go(func() (err error) {
			for i := first; i < first+50 && err == nil; i++ {
				name := fmt.Sprintf("node-%04d", i)
				_, err = conn.Join(s.ctx, client.MemberConfig{
					Machine: name, Key: "key of " + name, Address: "tcp:" + name, Host: simulated{ranks}, Offer: &musterv1.HostSpec{Slots: 64},
				})
			}
			return err
		})
	}
	require.NoError(s.t, joins.Wait())
	s.world("climate", "--procs 100000 --procs-per-host 16 --on-failure keep --eviction 30m --label team=earth")
	s.cue("climate.11.fail", traceback)
	s.await("the first failure", func() bool { return strings.Contains(s.muster("explain climate"), lastLine) })
	for _, rank := range []int{23_336, 47_207, 72_960, 99_999} {
		fail(ranks, rank)
	}
	return ranks
}

func fail(ranks *sync.Map, rank int) {
	r, _ := ranks.Load(rank)
	r.(*client.Rank).Exited(&musterv1.Exit{Code: 1, LastLines: "connection reset by peer"})
}

// TestLargeWorld finds the first failure among 100,000 ranks from the address alone, and checks the
// budget. Times depend on the machine, so it only prints them.
func TestLargeWorld(t *testing.T) {
	play(t, func(s *stage) {
		ranks := s.climate()
		p := s.logIn()
		for _, screen := range []func(){p.phone, p.laptop} {
			screen()
			began := time.Now()
			p.do(chromedp.Navigate(s.url("")))
			p.seeAtOnce(".reason", "rank 11 on node-0000")
			p.seeAtOnce(".reason", lastLine)
			p.click(".jobs a", "climate")
			p.seeAtOnce(".why .output", traceback)
			t.Logf("from the address to the last output: %v (phone: %v)", time.Since(began).Round(time.Millisecond), p.touch)
			p.fits()
			p.see(".troubles li:first-child", "rank 11")
			p.see(".troubles", "rank 99999")
			p.miss(".loading", "") // the curves move the squares
			p.clickAt(p.redSquares(5)[2])
			p.seeAtOnce(".rank h2", "Rank 47207 Failed")
			p.see(".rank .output", "connection reset by peer")
			p.click(".troubles a", "rank 11")
			p.seeAtOnce(".rank .output", "rank 11 of 100000 begins")
			p.keep(fmt.Sprint("phone-", p.touch))
		}
		p.press("/node-1599" + kb.Enter)
		p.at("#/hosts/node-1599")

		p = s.open(s.url("#/w/climate"))
		p.see(".troubles", "rank 99999")
		t.Logf("main thread until the page stands: %.0f ms (budget: 250)", 1e3*p.metrics()["TaskDuration"])
		t.Logf("drawing the roll: %.0f ms (budget: 30)", eval[float64](p, `performance.getEntriesByName("roll")[0].duration`))
		p.until(`Number((await import("/source.js")).feed.number) >= (await import("/source.js")).latestNumber()`)
		heap, data := p.heap(), p.received.Load()+p.streamed.Load()
		t.Logf("data: %d bytes, %d of them events; heap: %.1f MB", data, p.streamed.Load(), heap/1e6)
		require.Less(t, data, int64(50_000))
		require.Less(t, heap, 10e6)

		time.Sleep(time.Second)
		began, before := time.Now(), p.received.Load()+p.streamed.Load()
		s.await("an idle page below 2 kB/s", func() bool {
			return time.Since(began) > 4*time.Second && float64(p.received.Load()+p.streamed.Load()-before) < 2000*time.Since(began).Seconds()
		})
		t.Logf("an idle page: %.0f bytes/s", float64(p.received.Load()+p.streamed.Load()-before)/time.Since(began).Seconds())

		for rank := 100; rank < 160; rank++ { // lower and later than those in the list
			fail(ranks, rank)
		}
		p.see(".roll", "65 ranks in trouble")
		p.do(chromedp.Reload())
		p.see(".troubles li:first-child", "rank 11")
		p.see(".troubles", "rank 23336", "rank 99999", "ranks 1") // from 100 or 144: either host may report first

		p.click("button", "Stop")
		p.see("dialog button:disabled", "Stop")
		p.press("climate")
		p.see("dialog button:enabled", "Stop")
	})
}

// TestManyWorlds: more worlds than a list shows hide no failure, and a filter finds the others.
func TestManyWorlds(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("")
		var creations errgroup.Group
		for i := range 150 {
			creations.Go(func() error {
				_, err := s.Client.Cluster().UpsertWorld(s.ctx, &musterv1.UpsertWorldRequest{
					Spec: &musterv1.WorldSpec{World: fmt.Sprintf("a%03d", i), Shape: &musterv1.Shape{Open: true}},
				})
				return err
			})
		}
		require.NoError(t, creations.Wait())
		s.muster("world create latest --open")
		s.cue("train.0.fail", traceback)
		p := s.logIn()
		p.see(".jobs tr", "trainFailed", "rank 0 on gpu-a")
		p.see(".note", "more jobs")
		p.miss(".jobs", "latest")
		p.visit("#/?q=ates")
		p.click(".jobs a", "latest")
		p.see("h1", "latest")

		withoutLeader := s.enter(noLeader)
		withoutLeader.see(".note", "There are more jobs. Use the search")
	})
}

// TestStuckWorld: a world that never starts needs attention, also if 100 Live ones come before it.
func TestStuckWorld(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		conn, err := client.New(s.Root())
		require.NoError(t, err)
		defer conn.Close()
		for i := range 100 {
			spec := &musterv1.WorldSpec{World: fmt.Sprintf("a%03d", i), Shape: &musterv1.Shape{Open: true}}
			_, err := conn.Cluster().UpsertWorld(s.ctx, &musterv1.UpsertWorldRequest{Spec: spec})
			require.NoError(t, err)
			_, err = conn.Join(s.ctx, client.MemberConfig{World: spec.World})
			require.NoError(t, err)
		}
		s.host("gpu-a", 1)
		s.muster("world create stuck --procs 2 -- ./train")
		p := s.logIn()
		p.see(".needy:first-child", "stuckCannot start")
		p.see("h1", "1 job needs you.")
		p.click(".jobs a", "stuck")
		p.see("h1", "stuck Cannot start")
		p.keep("job")
	})
}

// TestLeaderLoad prints the processor time that ten visible pages of a large world cost the leader.
func TestLeaderLoad(t *testing.T) {
	if os.Getenv("MUSTER_LONG") == "" {
		t.Skip("takes three minutes: set MUSTER_LONG=1")
	}
	play(t, func(s *stage) {
		ranks, next := s.climate(), 1000
		s.lead(s.Servers[0])
		// cores calls step twice a second.
		cores := func(step func()) float64 {
			time.Sleep(3 * time.Second)
			began, ticks := time.Now(), time.Tick(500*time.Millisecond)
			before, err := rig.ReadUsage(s.ctx, s.URLs()[0])
			require.NoError(t, err)
			for range 40 {
				step()
				<-ticks
			}
			after, err := rig.ReadUsage(s.ctx, s.URLs()[0])
			require.NoError(t, err)
			t.Logf("40 steps took %.1f s (20 on a quiet machine)", time.Since(began).Seconds())
			return (after.CPU - before.CPU) / time.Since(began).Seconds()
		}
		rest, failOne := func() {}, func() { next++; fail(ranks, next) }
		idle, busy := cores(rest), cores(failOne)
		var pages []*tab
		for range 10 {
			browser, quit := newProfile(t)
			defer quit()
			user := &stage{Cluster: s.Cluster, t: t, ctx: s.ctx, browser: browser}
			p := user.logIn()
			p.visit("#/w/climate")
			pages = append(pages, p)
		}
		for _, p := range pages {
			p.until("!document.hidden")
		}
		t.Logf("ten idle pages: %.3f cores (budget: 0.02)", cores(rest)-idle)
		// A page slows down to one read a second by itself, so the test makes its calls: the world, all
		// ranks, and the causes of five.
		t.Logf("ten pages that read the world twice a second: %.3f cores (budget: 0.05)", cores(func() {
			for _, p := range pages {
				eval[bool](p, `!!(async () => {
					const { call } = await import("/api.js"), { readWorlds, readProcs } = await import("/source.js");
					const [w] = (await readWorlds({ worlds: ["climate"], includeEnded: true, order: "ORDER_NEWEST" })).list;
					const { earliest } = await call("SystemService/Ranks", { world: w.world, generation: w.generation, earliest: 48, stale: true });
					await readProcs(w, earliest.slice(0, 5).sort((a, b) => a - b));
					window.reads = (window.reads ?? 0) + 1;
				})()`)
			}
		})-idle)
		for _, p := range pages {
			p.until("window.reads === 40")
		}
		t.Logf("ten pages while two ranks fail each second: %.3f cores (budget: 0.05)", cores(failOne)-busy)
	})
}

func TestPictures(t *testing.T) {
	if *pictures == "" {
		t.Skip("only for make console-pictures")
	}
	play(t, func(s *stage) {
		token := s.muster("access add ada --role operator --lasting")
		ada := s.as(token)
		s.climate()
		for _, name := range []string{"gpu-a", "gpu-b", "gpu-c", "gpu-d"} {
			s.host(name, 8, "--devices", "0-7", "--label", "gpu=h100")
		}
		ada.world("pretrain", "--procs 16 --gpus 1 --procs-per-host 4 --on gpu=h100 --restart all --backoff 2s --label team=language")
		ada.world("ablation", "--procs 8 --gpus 1 --procs-per-host 4 --on gpu=h100 --label team=vision")
		ada.muster("world create finetune --procs 4 --gpus 1 --hang-after 5s -- sh -c", hangs)
		ada.muster("world create sweep --procs 64 --gpus 1 --on gpu=h100 -- python3 sweep.py")
		s.cue("ablation.5.fail", "RuntimeError: out of memory: tried to allocate 2.50 GiB")
		s.cue("pretrain.6.fail", traceback)
		p := s.open(s.url("#/w/pretrain/6?attempt=1"))
		p.enterToken(token)
		p.see(".badge.hurt", "2")
		p.see(".lead", "16 of 16 ranks healthy, attempt 2")
		take := func(name, fragment string) {
			p.visit(fragment)
			time.Sleep(2 * time.Second) // for the parts that load without a placeholder
			p.picture(filepath.Join(*pictures, name), "webp")
			p.keep(name)
		}
		take("rank", "#/w/pretrain/6?attempt=1")
		take("jobs", allJobs)
		p.theme("dark")
		take("world", "#/w/climate")
		p.phone()
		p.theme("light")
		take("phone-jobs", allJobs)
	})
}

func TestPictures_Queue(t *testing.T) {
	if *pictures == "" {
		t.Skip("only for make console-pictures")
	}
	play(t, func(s *stage) {
		p := s.viewQueue(s.lab())
		p.do(chromedp.EmulateViewport(1280, 830))
		p.see(".plan .expected.own", "finetune")
		p.see(".queue tr:last-child", "evaluate", "about ")
		p.picture(filepath.Join(*pictures, "queue"), "webp")
	})
}

// TestPictures_Job lets a training run for some minutes, with one failure. Its GPUs are simulated.
func TestPictures_Job(t *testing.T) {
	if *pictures == "" {
		t.Skip("only for make console-pictures")
	}
	play(t, func(s *stage) {
		var machines []*fakegpu.Machine
		for _, name := range []string{"gpu-a", "gpu-b"} {
			gpus := fakegpu.New(t, 4)
			t.Setenv("PATH", strings.TrimPrefix(gpus.Path(), "PATH="))
			s.host(name, 4, "--devices", "0-3", "--kernel-log", gpus.Log, "--gpu-poll", "2s")
			machines = append(machines, gpus)
		}
		// work keeps the GPUs busy for some seconds, and one of them less so.
		work := func(seconds, lag int) {
			for range seconds {
				for rank := range 8 {
					busy := 88 + rand.IntN(10)
					if rank == 5 {
						busy -= lag
					}
					machines[rank/4].Set(rank%4, "utilization.gpu", fmt.Sprint(busy))
					machines[rank/4].Set(rank%4, "memory.used", fmt.Sprint(62_000+700*rank))
				}
				time.Sleep(time.Second)
			}
		}
		work(3, 0)
		s.training("pretrain", "--procs 8 --gpus 1 --backoff 6s --label team=language", 400)
		work(92, 0)
		s.cue("pretrain.6.fail", "RuntimeError: CUDA error: unspecified launch failure")
		work(30, 0)
		work(90, 45)
		p := s.open(s.url("#/w/pretrain"))
		p.enterToken(s.muster("access add ada --role operator --lasting"))
		p.spansRestart(".median")
		p.see(".why .output", "loss")
		p.picture(filepath.Join(*pictures, "job"), "webp")
		p.keep("light")
		p.theme("dark")
		p.keep("dark")
		p.phone()
		p.until(`(document.querySelector(".curves").scrollIntoView(), true)`)
		p.picture(filepath.Join(*pictures, "phone-world"), "webp")
		p.keep("phone")
	})
}
