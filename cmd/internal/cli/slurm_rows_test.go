package cli

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// crashingHost is an idleHost on which rank 1 of the program "crash" fails.
type crashingHost struct{ idleHost }

func (crashingHost) Spawn(r *client.Rank) {
	r.Started()
	if r.Order.Exec.Program == "crash" && r.Order.Proc.Rank == 1 {
		r.Exited(&musterv1.Exit{Code: 1})
	}
}

// newLargePool has three hosts with room for many jobs. The caller is cat of the team audio.
func newLargePool(t *testing.T) partitionedPool {
	p := partitionedPool{newTeamsPool(t, "operator")}
	p.must(t, "cluster set lease=60s delivery-timeout=60s")
	p.must(t, "team set audio --default-time 12h")
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	for _, name := range []string{"west-of-the-machine-hall", "north-of-the-machine-hall", "east-of-the-machine-hall"} {
		features := strings.Fields("environment exec gpus notices private script steps")
		_, err := p.root.Join(ctx, client.MemberConfig{
			Machine: name, Key: name, Address: "tcp:127.0.0.1", Host: crashingHost{}, Labels: map[string]string{"partition": "long"},
			Offer: &musterv1.HostSpec{Slots: 200, MilliCpus: 1000e3, MemoryBytes: 1 << 40, Features: features},
		})
		require.NoError(t, err)
	}
	p.become(t, "cat")
	return p
}

func (p partitionedPool) awaitOutput(t *testing.T, line, pattern string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, out, errs := p.run(t, "", line)
		assert.Regexp(c, pattern, out+errs)
	}, need.Patience, 20*time.Millisecond, line)
}

// submitDrawnJobs submits each kind of job with random options.
func (p partitionedPool) submitDrawnJobs(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	oneOf := func(all ...string) string { return all[random.IntN(len(all))] + " " }
	for i := range 18 {
		flags := oneOf("", "-N2", "-N3") + oneOf("", "-c3") + oneOf("", "--mem 1G") + oneOf("", "-t 90") + oneOf("", "-p long")
		for _, option := range []string{"job-name", "account", "qos", "comment"} {
			withLength := func(n int) string { return fmt.Sprintf("--%s %d%s", option, i, strings.Repeat(option[:1], n)) }
			flags += oneOf("", withLength(4), withLength(100), withLength(500))
		}
		flags += []string{"", "--array 1-4:2", fmt.Sprint("-d singleton -J single", i)}[i%3]
		p.replay(t, "#!/bin/sh\n"+oneOf("", "#MUSTER --private", "#MUSTER --priority -3")+"\nsleep\n", "sbatch --export NONE "+flags)
	}
	p.must(t, "submit --export NONE --requeue --procs 3 --distinct-hosts --cpus 1.5 --memory 1G -- sleep")
	p.must(t, "submit --export NONE -f "+p.roles)
}

// requireSameRowsByID compares the rows of a listing with those of -j. The query prints the id
// first. Times pass, so a row only counts if the listing has it before and after.
func (p partitionedPool) requireSameRowsByID(t *testing.T, query string, ids []string) {
	t.Helper()
	for _, id := range ids {
		rowsOf := func(line string) []string {
			isOther := func(row string) bool {
				return !strings.HasPrefix(row, id) || !strings.Contains("|_.", row[len(id):][:1])
			}
			return slices.DeleteFunc(strings.Split(p.must(t, line), "\n"), isOther)
		}
		before, alone, after := rowsOf(query), rowsOf(query+" -j "+id), rowsOf(query)
		require.NotEmpty(t, alone, id)
		if slices.Equal(before, after) {
			require.Equal(t, before, alone, query)
		}
	}
}

// accountedFields returns all fields of sacct, by JobID and title.
func (p partitionedPool) accountedFields(t *testing.T) map[string]map[string]string {
	lines := strings.Split(strings.TrimSpace(p.must(t, "sacct -aP -S now-1day -o ALL")), "\n")
	titles, rows := strings.Split(lines[0], "|"), map[string]map[string]string{}
	for _, line := range lines[1:] {
		row := map[string]string{}
		for i, value := range strings.Split(line, "|") {
			row[titles[i]] = value
		}
		rows[row["JobID"]] = row
	}
	return rows
}

func TestRows_AreTheSameByIDAndInTheHistory(t *testing.T) {
	const (
		// These fields need no details. A field that does would hide the differences.
		queue    = "squeue -h -t all -o %i|%j|%u|%a|%k|%P|%T|%r|%M|%l|%S|%D|%N"
		accounts = "sacct -anP -S now-1day -o JobID,JobIDRaw,JobName,Account,State,Start,End,Elapsed,Timelimit,NNodes,AllocNodes,NodeList"
		kept     = "JobName User Account QOS Comment ReqMem ReqCPUS Priority Timelimit"
	)
	p := newLargePool(t)
	p.submitDrawnJobs(t)
	p.awaitLive(t, "")
	ids := slices.Compact(strings.Fields(p.must(t, "squeue -h -Si -o %F")))
	for i := 1; i < len(ids); i += 2 {
		p.must(t, "scontrol requeue "+ids[i])
	}
	p.awaitLive(t, "")
	p.must(t, "scontrol update TimeLimit=30 JobId="+ids[2])
	p.requireSameRowsByID(t, queue, ids)
	p.must(t, "scancel --me")
	p.awaitOutput(t, "squeue -h", `^$`)
	p.requireSameRowsByID(t, accounts, ids)

	retained := map[string]map[string]map[string]string{}
	for _, reader := range []string{"cat", "dan"} {
		p.become(t, reader)
		retained[reader] = p.accountedFields(t)
	}
	p.become(t, "root")
	p.must(t, "cluster set ended-worlds=0")
	for _, id := range ids {
		p.awaitHistory(t, id)
	}
	for reader, earlier := range retained {
		p.become(t, reader)
		rows := p.accountedFields(t)
		require.Len(t, rows, 2*len(ids))
		for id, row := range rows {
			was, isWhole := earlier[id]
			if !isWhole { // An array has become one row, with the request of its tasks.
				was = earlier[id+"_1"]
			}
			if isWhole && !strings.HasPrefix(id, ids[len(ids)-1]) { // The last job has several roles.
				assert.Equal(t, was["NodeList"]+was["Partition"], row["NodeList"]+row["Partition"], id)
			}
			for title, value := range was {
				mustStay := slices.Contains(strings.Fields(kept), title) && len(value) <= 128
				if mustStay || (isWhole && row[title] != "") {
					assert.Equal(t, value, row[title], "%s of %s for %s", title, id, reader)
				}
			}
		}
	}
}

func TestScancel_PendingSparesAJobWhoseOtherRanksRun(t *testing.T) {
	p := newLargePool(t)
	p.must(t, "submit --export NONE --name first -- sleep")
	p.end(t, "first")
	for _, kind := range []string{"", "--array 0", "--after-any first"} {
		p.must(t, "submit --export NONE --procs 2 --restart rank --backoff 1h-1h "+kind+" -- crash")
	}
	p.awaitOutput(t, "world list", `(?s)(Restarting.*){3}`)
	const running = `^(RUNNING:\w+-of-.*\n){3}$`
	p.awaitOutput(t, "squeue -h -o %T:%N", running)
	p.must(t, "scancel --me -t pending")
	p.expect(t, "squeue -h -o %T:%N", 0, running)
}

func TestSacct_TakesTheIDsOfSnakemake(t *testing.T) {
	p := newLargePool(t)
	p.must(t, sbatchSleep+"--array 1-4:2")
	p.awaitOutput(t, "squeue -h -o %t", `^R\nR\n$`)
	const query = "sacct -nP -o JobID,JobIDRaw "
	p.expect(t, query+"-X", 0, `^1_1\|2\n1_3\|1\n$`)
	p.expect(t, query+"-X -j 3", 0, `^1_3\|3\n$`)
	p.expect(t, query+"-j 1.0,1_3.extern", 0, `^$`)
	p.expect(t, query+"-j 1_3.0,1_1.batch", 0, `^1_1.batch\|2.batch\n$`)
	p.expect(t, query+"-j 1.x", 1, `Invalid job id`)
}
