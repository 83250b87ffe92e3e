package process

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

const fourWatched = "--procs 4 --procs-per-host 2 --watch-collectives "

// withEachTorch runs a test with PyTorch 2.10, and with the newest. newUser returns someone who has
// that and train.py, in a pool of two hosts.
func withEachTorch(t *testing.T, test func(t *testing.T, newUser func(*testing.T) *batchUser)) {
	for _, version := range []string{"torch210", "torchnewest"} {
		t.Run(version, func(t *testing.T) {
			conda := need.Conda(t, version)
			p := newBatchPool(t, 2, patientLease...)
			test(t, func(t *testing.T) *batchUser {
				u := p.user(t)
				u.limit = 3 * time.Minute
				u.write("train.py", collectivesTestdata(t, "train.py"))
				u.env = append(u.env, "GLOO_SOCKET_IFNAME=lo", "OMP_NUM_THREADS=1",
					"PATH="+p.bin+":"+conda+"/bin:"+os.Getenv("PATH"))
				return u
			})
		})
	}
}

// plantedVerdicts has the faults of train.py, each with its verdict. Only the last one never ends.
var plantedVerdicts = [][2]string{
	{"sleep", `rank R on \S+ never entered all_reduce \d+, .*\(train.py:\d+\); it was in train.py:\d+, sleep`},
	{"spin", `rank R on \S+ never entered or never finished all_reduce .* the interpreter's lock`},
	{"stop", `rank R on \S+ never entered or never finished all_reduce .* it was stopped`},
	{"cut", `all ranks of its group entered all_reduce .* the network or a GPU`},
	{"other", `rank R on \S+ entered broadcast \d+ with Float\[7\], but ranks .* entered all_reduce \d+ with Float\[`},
}

func TestCollectivesOfPyTorch_Verdicts(t *testing.T) {
	need.Long(t, "test-long")
	random := rand.New(rand.NewPCG(drawSeed(t), 0))
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		for _, way := range [][2]string{
			{"plain", fourWatched + "-- python train.py plain"},
			{"ddp", fourWatched + "-- python train.py ddp"},
			{"groups", fourWatched + "-- python train.py groups"},
			{"torchrun", `--procs 2 --procs-per-host 1 --watch-collectives -- sh -c 'torchrun --nnodes 2 --nproc-per-node 2 ` +
				`--node-rank $RANK --master-addr $MASTER_ADDR --master-port $MASTER_PORT "$@"' sh train.py plain`},
			{"standby", fourWatched + "--restart all --standby -- python train.py plain"},
		} {
			name, command := way[0], way[1]
			var ranks []string
			for i, planted := range plantedVerdicts {
				ranks = append(ranks, fmt.Sprint(random.IntN(4)))
				command += fmt.Sprintf(" %s:%s:%d", planted[0], ranks[i], 20*i+5+random.IntN(10))
			}
			t.Run(name, func(t *testing.T) {
				u := newUser(t)
				u.submit(name, "--hang-after 3s "+command)
				if name == "standby" {
					u.sees(`(?s)ranks 0-3 can start warm: a process is parked(\n|; it leaves out)`, "explain", name)
					u.must("world", "restart", name, "--all")
					u.sees("ranks 0-3 started warm", "explain", name)
				}
				for i, planted := range plantedVerdicts {
					u.sees("note: "+strings.Replace(planted[1], "R", ranks[i], 1), "explain", name)
					u.write(planted[0], "")
				}
				t.Log(u.must("explain", name))
			})
		}
	})
}

func TestCollectivesOfPyTorch_SlowRank(t *testing.T) {
	need.Long(t, "test-long")
	random := rand.New(rand.NewPCG(drawSeed(t), 0))
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		for _, kind := range []string{"ddp", "groups"} {
			slow := random.IntN(4)
			t.Run(kind, func(t *testing.T) {
				u := newUser(t)
				u.submit(kind, fmt.Sprintf("%s --env SLOW=%d -- python train.py %s", fourWatched, slow, kind))
				u.sees("trains", "logs", kind)
				began := time.Now()
				u.limit = time.Minute
				u.sees(fmt.Sprintf(`\nslow: rank %d on \S+ arrives last at \d+ %% of the collectives`, slow), "explain", kind)
				t.Log(time.Since(began), u.must("explain", kind))
				require.Contains(t, u.must("jobs"), fmt.Sprint("slow: rank ", slow))
			})
		}
	})
}

// A step takes 0.17 s on average, with the chores of rank 0. So it trains for over ten minutes.
func TestCollectivesOfPyTorch_SoundTrainingGetsNoVerdict(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		t.Parallel()
		u := newUser(t)
		u.limit = 30 * time.Minute
		u.submit("sound", fourWatched+"--hang-after 30s --env CHORES=1 --env STEPS=3600 -- python train.py ddp")
		u.sees("trains", "logs", "sound")
		u.Eventually("that it is watched", func() bool { return !strings.Contains(u.must("explain", "sound"), "not watched") })
		u.sh("muster wait sound")
		require.NotRegexp(t, "no progress|waited|arrives last", u.history("sound"))
	})
}

func TestCollectivesOfPyTorch_UnusualPrograms(t *testing.T) {
	need.Long(t, "test-long")
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		u := newUser(t)
		const flags = "--procs 2 --watch-collectives --hang-after 5s --env STEPS=130 -- python train.py "
		u.submit("again", flags+"again sleep:1:0")
		u.submit("pipeline", flags+"pipeline sleep:1:120")
		u.submit("loads", flags+"loads")
		u.sees(`rank 1 on \S+ never entered all_reduce 1,`, "explain", "again")
		u.sees(`no rank is seen to wait in a collective; rank 1 was in train.py:\d+, sleep`, "explain", "pipeline")
		u.sh("muster wait loads")
		require.NotRegexp(t, "no progress|waited", u.history("loads"))
	})
}

// Each training is sound for longer than a slow rank takes to be named, and then gets its faults.
func TestCollectivesOfPyTorch_ParallelTrainings(t *testing.T) {
	need.Long(t, "test-long")
	const inLoader = ` was in parallel.py:\d+, load\n`
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		for _, c := range []struct{ kind, soundSteps, verdict string }{
			{"fsdp", "130", `rank 1 on \S+ never entered all_gather .*; it`},
			{"pipeline", "250", `.* no rank is seen to wait in a collective; rank 1`},
			{"async_save", "800", `rank 1 on \S+ never entered all_reduce .*; it`},
		} {
			t.Run(c.kind, func(t *testing.T) {
				u := newUser(t)
				u.write("parallel.py", collectivesTestdata(t, "parallel.py"))
				u.submit(c.kind, "--procs 2 --watch-collectives --hang-after 10s,start=3m -- python parallel.py "+c.kind)
				u.sees("step "+c.soundSteps, "logs", c.kind)
				require.NotContains(t, u.must("explain", c.kind), "not watched")
				require.NotRegexp(t, "no progress|waited|arrives last", u.history(c.kind))
				if c.kind != "pipeline" { // Gloo does not record its waits
					u.write("slow", "")
					u.sees(`slow: rank 1 on`, "explain", c.kind)
				}
				u.write("hang", "")
				u.sees("note: "+c.verdict+inLoader, "explain", c.kind)
				t.Log(u.must("explain", c.kind))
			})
		}
	})
}

func TestCollectivesOfPyTorch_VerdictPrecedesItsTimeout(t *testing.T) {
	need.Long(t, "test-long")
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		u := newUser(t)
		u.write("train.py", `import datetime, time, torch, torch.distributed as dist
dist.init_process_group("gloo")
group = dist.new_group(timeout=datetime.timedelta(seconds=30))
dist.barrier(group)
time.sleep(3600 * dist.get_rank())
dist.all_reduce(torch.ones(4), group=group)
`)
		u.submit("train", "--procs 2 --watch-collectives --hang-after 1h -- python train.py")
		u.sees(`Failed since.*\nwhy: rank 0 .*; before that, rank 1 on \S+ never entered all_reduce 2,`, "explain", "train")
		require.NotContains(t, u.history("train"), "progress again")
		t.Log(u.must("explain", "train"))
	})
}

func TestCollectivesOfPyTorch_ChangeNoResult(t *testing.T) {
	need.Long(t, "test-long")
	withEachTorch(t, func(t *testing.T, newUser func(*testing.T) *batchUser) {
		u := newUser(t)
		output := func(name, flags string) string {
			u.submit(name, "--procs 2 --env STEPS=60 --wait "+flags+" -- python train.py ddp")
			return u.must("logs", name+"/0")
		}
		plain := output("plain", "")
		require.Contains(t, plain, "result")
		require.Equal(t, plain, output("watched", "--watch-collectives"))
	})
}
