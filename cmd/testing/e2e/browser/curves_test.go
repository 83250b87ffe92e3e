package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// trainer reports about ten steps a second. It saves after every $1 steps, and resumes from there.
// Like program, it exits after WORLD.RANK.fail.
const trainer = `#!/bin/bash
file=$MUSTER_WORLD.$RANK
mkfifo $$.idle
pause() { read -rt "$1" <>$$.idle; }
step=0
[[ -e $file.saved ]] && step=$(<"$file.saved")
echo "rank $RANK resumes at step $step"
pause 1
until [[ -e $file.fail ]]; do
	pause 0.1
	echo $((++step)) >"$MUSTER_PROGRESS"
	((step % 20)) || echo "step $step  loss 0.$((200 + 300000 / (step + 400) + RANDOM % 9))  lr 3.0e-4"
	((step % $1)) && continue
	echo "$step save" >"$MUSTER_PROGRESS"
	pause 1.5
	echo $step >$$.text && mv $$.text "$file.saved"
	echo "saved the checkpoint of step $step"
done
mv "$file.fail" $$.text && cat $$.text && exit 17
`

// training runs trainer, and waits until the world is Live.
func (s *stage) training(name, flags string, saveEvery int) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.Dir, "trainer"), []byte(trainer), 0o700))
	s.muster(fmt.Sprintf("world create %s --restart all %s -- ./trainer %d", name, flags, saveEvery))
	s.muster("world wait --for live", name)
}

// spansRestart waits until a line of the first plot has points on both sides of a new attempt.
func (p *tab) spansRestart(line string) {
	p.t.Helper()
	p.until(`(([line, mark]) => line?.x < mark?.x && mark.x < line.x + line.width)(
		[$[0], ".restart"].map(path => document.querySelector("figure:first-child .plot " + path)?.getBBox()))`, line)
}

// fitsPhone checks the curves on a phone, and keeps their picture.
func (p *tab) fitsPhone() {
	p.t.Helper()
	p.phone()
	p.fits()
	p.until(`(document.querySelector(".curves").scrollIntoView(), true)`)
	p.keep("phone")
	p.laptop()
}

// TestCurves_TwoRanks follows a real program through a save, a restart and its end.
func TestCurves_TwoRanks(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.host("gpu-a", 1, "--devices", "0")
		s.host("gpu-b", 1, "--devices", "0")
		s.training("train", "--procs 2 --gpus 1", 30)
		p := s.logIn(axe)
		p.visit("#/w/train")
		p.seeAtOnce(".say", "2 ranks are running on 2 GPUs")
		p.seeAtOnce(".why .output", "saved the checkpoint")
		p.seeAtOnce("figure:has(.save)", "Steps a second")
		p.miss(".facts div", "Generation")

		s.cue("train.1.fail", traceback)
		p.see(".say", "after 1 restart")
		p.spansRestart(".series0")
		p.spansRestart(".series1")
		p.see(".curves", "attempt 2", "CPUs", "Memory", "rank 0 on gpu-", "rank 1 on gpu-")
		p.see(".spent", "% productive", "% saving", "% restarting")
		p.click(".plot", "")
		p.see(".times b", ":")
		p.accessible("job")
		p.fitsPhone()

		p.click(".legend a", "rank 1")
		p.see(".curves:has(.plot)", "Charts for rank 1")
		p.miss(".legend", "rank 0")

		s.muster("cancel train")
		p.visit("#/w/train?last=10")
		p.see("h1", "Stopped")
		p.click(".chip", "Whole job")
		p.spansRestart(".series0")
		p.see(".why", "resumes at step", "End of the output")
		p.keep("ended")
		p.visit("#/usage")
		p.see(".card:has(.portions)", "Where the GPU hours went", "% productive", "Saving")
		p.accessible("usage")
	})
}

// oddRank is slower than the other ranks of a sampled host, and has another stack.
const oddRank = 637

// sampled is a simulated host that answers queries for series and stacks.
type sampled struct {
	simulated
	spans *sync.Map // by spawn order
}

// span is the time of a run, in Unix milliseconds.
type span struct{ from, until int64 }

func (h sampled) Query(_ context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	rank := q.GetRun().GetRank()
	speed, stack := 10+float32(rank%10)/10, "all_reduce (train.py:88)"
	if rank == oddRank {
		speed, stack = 4, "<u>read_shard</u>\x1b[31m (dataset.py:51)"
	}
	if q.GetDump() {
		process := &musterv1.RankDump_Process{Pid: 100 + rank, Command: "python3", State: "sleeping", Stack: stack}
		return &musterv1.HostOutput{Dump: &musterv1.RankDump{Processes: []*musterv1.RankDump_Process{process}}}, nil
	}
	stored, isKnown := h.spans.Load(q.GetRun().GetOrder())
	if !isKnown || q.Series == nil {
		return &musterv1.HostOutput{Excerpt: &musterv1.Excerpt{Run: q.Run}}, nil
	}
	run, steps := stored.(span), &musterv1.Series_Values{}
	for point := range int64(q.Series.Points) {
		mean := float32(-1)
		if at := q.Series.FromUnixMs + point*q.Series.IntervalMs; run.from <= at && at < run.until {
			mean = speed
		}
		steps.Means = append(steps.Means, mean)
	}
	series := &musterv1.Series{BeganUnixMs: run.from, Kinds: []*musterv1.Series_Values{steps}}
	return &musterv1.HostOutput{Series: series}, nil
}

// announce reports to the leader that the present runs have series for a span.
func (h sampled) announce(ctx context.Context, member *client.Member, during span) (isReceived bool) {
	var tails []*musterv1.Excerpt
	for _, rank := range h.ranks.Range {
		r := rank.(*client.Rank)
		h.spans.Store(r.Number, during)
		tails = append(tails, &musterv1.Excerpt{Run: &musterv1.OutputRun{
			World: r.Order.Proc.World, Generation: r.Order.Generation, Rank: r.Order.Proc.Rank, Order: r.Number,
			Attempt: r.Order.Attempt, ClusterId: r.Order.ClusterId, Pass: r.Order.Pass, BeganUnixMs: during.from,
		}})
	}
	return poll(func() bool { return member.SendTails(ctx, tails) == nil })
}

// TestCurves_ThousandRanks finds the odd rank in the curves and in the stacks. Its hosts are
// simulated, and the servers are real. It is not parallel, since a read of curves has a deadline.
func TestCurves_ThousandRanks(t *testing.T) {
	axe := readAxe(t)
	play(t, func(s *stage) {
		hosts := map[*client.Member]sampled{}
		for i := range 125 {
			conn, err := client.New(s.Root())
			require.NoError(t, err)
			defer conn.Close()
			name, host := fmt.Sprintf("<u>%03d", i), sampled{simulated{&sync.Map{}}, &sync.Map{}}
			member, err := conn.Join(s.ctx, client.MemberConfig{
				Machine: name, Key: "key of the host " + name, Address: "tcp:node", Host: host,
				Offer: &musterv1.HostSpec{Slots: 8},
			})
			require.NoError(t, err)
			hosts[member] = host
		}
		runAttempt := func() {
			const length = 4 * time.Second // a point stands for at least a second
			during := span{time.Now().UnixMilli(), time.Now().Add(length).UnixMilli()}
			var announcements sync.WaitGroup
			for member, host := range hosts {
				announcements.Go(func() { assert.True(t, host.announce(s.ctx, member, during)) })
			}
			announcements.Wait()
			time.Sleep(length)
		}
		s.world("large", "--procs 1000 --procs-per-host 8 --restart all --master-port 29500")
		runAttempt()
		s.muster("world restart large --all")
		s.await("the second attempt", func() bool { return strings.Contains(s.muster("explain large"), "attempt 2") })
		s.muster("world wait --for live large")
		runAttempt()

		p := s.logIn(axe)
		p.visit("#/w/large")
		p.spansRestart(".median")
		p.spansRestart(".range")
		p.spansRestart(".outlier")
		p.see(".curves", "median of 1,000 ranks", "4 to 10.9", "rank 637 on <u>", "attempt 2")
		p.see(".spent", "% running", "Useful time cannot be measured")
		p.miss(".spent", "productive")
		p.accessible("job")
		p.fitsPhone()

		p.click("button", "Compare stacks")
		p.see(".stacks > .earlier:first-of-type[open]", "Rank 637 on <u>", "<u>read_shard</u> (dataset.py:51)")
		p.click(".stacks summary", "Ranks 0–636, 638–999 999 identical stacks")
		p.see(".stacks pre", "all_reduce")
		p.miss("u", "")
		p.accessible("stacks")
	})
}

// TestCurves_Absent: a page makes no call that its user may not make, and needs no curves.
func TestCurves_Absent(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("--private")
		s.muster("world create waiting --procs 1 -- ./train")
		p := s.open(s.url("#/w/train?tab=stacks"))
		p.enterToken(s.muster("access add ann --role reader --lasting"))
		p.see(".why", "4 ranks are running", "This job is private")
		for _, fragment := range []string{"#/w/train?tab=stacks", "#/w/train/0", "#/w/waiting"} {
			p.visit(fragment)
			p.see(".roll", "Ranks")
			p.miss(".curves, .stacks, .output", "")
		}
		p.miss(".spent", "")
	})
}

// findings adds to the answers of the server what needs PyTorch: a slow rank, a slow host and the
// verdict on a stall.
const findings = `{
	const parse = JSON.parse;
	const slow = { rank: 2, torchRank: 17, machine: "gpu-b", text: "rank 17 on gpu-b arrives last at 94 % of the collectives" };
	JSON.parse = text => parse(text, (key, value) => {
		if (value?.world === "train" || value?.job === "train") Object.assign(value, { slow, trouble: { kind: "KIND_SLOW", text: slow.text } });
		if (value?.name === "gpu-b") value.slowJobs = 3;
		if (key === "firstCause") value.text = "rank 3 never entered all_reduce 18; it was in <u>.py:51, read_shard";
		return value;
	});
}`

// hangs is a script that reports one step.
const hangs = `echo 7 >"$MUSTER_PROGRESS"; echo step 7; sleep 600`

func TestFindings(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.train("--on-failure keep")
		p := s.enter(axe, findings)
		p.see(".needy", "trainSlow", "rank 17 on gpu-b arrives last")
		p.visit("#/hosts")
		p.see(".hosts tr", "gpu-bSlow", "the slow rank of 3 jobs within a week")
		s.cue("train.3.fail", traceback)
		p.visit("#/w/train")
		p.seeAtOnce(".say", "Rank 3 never entered all_reduce 18")
		p.seeAtOnce(".detail", "It was in <u>.py:51, read_shard")
		p.seeAtOnce(".remark", "arrives last at 94 %")
		p.accessible("job")
		p.click(".why .facts a", "Rank 2")
		p.at("#/w/train/2")

		s.host("gpu-c", 1)
		s.muster("world create hung --procs 1 --hang-after 1s -- sh -c", hangs)
		p.visit("#/w/hung")
		p.seeAtOnce(".say", "Rank 0 on gpu-c")
	})
}
