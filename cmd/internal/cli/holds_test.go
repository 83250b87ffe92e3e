package cli

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// prints waits until a command line prints a text.
func (p partitionedPool) prints(t *testing.T, line, want string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, out, errs := p.run(t, "", line)
		assert.Equal(c, want, out+errs, line)
	}, need.Patience, 10*time.Millisecond)
}

// sbatch submits a job, and returns its number.
func (p partitionedPool) sbatch(t *testing.T, flags string) string {
	t.Helper()
	return strings.TrimSpace(p.must(t, "sbatch --parsable --export NONE --wrap sleep "+flags))
}

func TestHold_TheOwnerCannotUndoAnAdministratorsHold(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	p.tokens["eve"] = strings.TrimSpace(p.must(t, "access add eve --role user --team audio --lasting"))
	p.become(t, "eve")
	id, array := p.sbatch(t, "-J one --hold"), p.sbatch(t, "-J many --hold -a 0-3")
	p.expect(t, "scontrol hold "+id, 0, `^$`)
	p.expect(t, "squeue -h -o %r -j "+id, 0, `^JobHeldUser\n$`)
	p.expect(t, "squeue --json -j "+id, 0, `"hold": true.*"state_reason": "JobHeldUser"`)

	p.become(t, "root")
	p.replay(t, "", "hold "+id+" "+array+"_2 --reason", "bad input")
	p.become(t, "eve")
	p.expect(t, "world get "+id, 0, `Held: +by \S+, until it is released: bad input\n`)
	p.expect(t, "squeue -h -Si -o %K:%r -j "+array, 0, `^0-1,3:JobHeldUser\n2:JobHeldAdmin\n$`)
	p.expect(t, "scontrol release "+id, 1, `^Access/permission denied for job `+id+`; `)
	p.expect(t, "release "+id, 1, `.`)
	p.expect(t, "release "+array, 1, `^Released job many-\d+\.\n.*somebody else's hold stays on 1 task of job many`)
	p.prints(t, "squeue -hr -Si -o %t -j "+array, "R\nR\nPD\nR\n")

	p.become(t, "root")
	p.must(t, "scontrol uhold "+id)
	p.become(t, "eve")
	p.expect(t, "release nothing "+id, 1, `nothing`)
	p.expect(t, "release -o json "+id, 0, `"held": ?false,\s*"changed": ?true`)
	p.expect(t, "release "+id, 0, `^Nothing to release: job one-\d+ is not held\.\n$`)
	p.prints(t, "squeue -h -o %t -j "+id, "R\n")
}

func TestHold_AgainRepeatsNeitherAHoldNorABeginTime(t *testing.T) {
	p := newPartitionedPool(t)
	for name, flags := range map[string]string{"plain": "", "array": "--array 0-1", "dependent": "--after-namesakes"} {
		p.must(t, fmt.Sprintf("submit --export NONE --name %s --hold --begin 2h %s -- sleep", name, flags))
		p.expect(t, "job get "+name, 0, `Held: .*\nBegin: +20`)
		p.must(t, "cancel --wait "+name)
		p.expect(t, "hold "+name, 1, `has ended, so it cannot be held`)
		p.must(t, "again "+name)
		p.awaitLive(t, name)
	}
}

func TestHold_WaitSaysSoOnce(t *testing.T) {
	p := newPartitionedPool(t)
	p.must(t, "submit --export NONE --name sweep --hold --array 0-2 -- sleep")
	p.must(t, "release sweep-1")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := &cancelingLog{at: "'muster release sweep'\n", cancel: cancel}
	args := []string{"--servers", p.server, "--timeout", need.Patience.String(), "wait", "sweep-1", "sweep-2", "sweep"}
	run(ctx, args, strings.NewReader(""), &bytes.Buffer{}, log)
	assert.Contains(t, log.String(), "muster: task sweep-2 is held; it does not start before 'muster release sweep-2'\n")
	assert.Equal(t, 2, strings.Count(log.String(), " is held; it does not start"), log.String())
}

// A cancelingLog interrupts its command after a text.
type cancelingLog struct {
	strings.Builder
	at     string
	cancel func()
}

func (l *cancelingLog) Write(text []byte) (int, error) {
	if strings.HasSuffix(string(text), l.at) {
		l.cancel()
	}
	return l.Builder.Write(text)
}

func TestScontrol_ChangesJobsThatHaveNoWorlds(t *testing.T) {
	p := newPartitionedPool(t)
	first := p.sbatch(t, "--hold")
	dependent := p.sbatch(t, "--hold -t 60 -d after:"+first+",afterok:"+first)
	array := p.sbatch(t, "-t 60 -a 0-99999%1 -d after:"+first)
	p.expect(t, "squeue -h -o %r:%E -j "+dependent, 0, `^JobHeldUser:afterok:1\(unfulfilled\)\n$`)

	p.must(t, "scontrol update JobId="+array+"_5 TimeLimit=20")
	p.must(t, "scontrol update JobId="+dependent+","+array+" TimeLimit=+10")
	p.expect(t, "squeue -h -o %l -j "+dependent, 0, `^1:10:00\n$`)
	p.expect(t, "squeue -h -Si -o %K:%l:%r -j "+array, 0, `^0-4,6-99999%1:1:10:00:Dependency\n5:30:00:Dependency\n$`)

	for words, refusal := range map[string]string{
		first + " TimeLimit=5 StartTime=soon": "StartTime=soon: Invalid time specification",
		first + " ArrayTaskThrottle=2":        "only an array has",
		first + " ArrayTaskThrottle=-1":       "ArrayTaskThrottle=-1: ",
		dependent + " Dependency=afterany:1":  "can only be removed",
		array + "_1 Dependency=":              "specify JobId=" + array,
		first:                                 "no changes specified",
	} {
		p.expect(t, "scontrol update JobId="+words, 1, refusal)
	}
	p.expect(t, "squeue -h -o %l -j "+first, 0, `^UNLIMITED\n$`)
	p.expect(t, "sbatch --wrap true -d after:1+5", 1, `a delay such as after:7\+10 is not supported`)
	p.expect(t, "sbatch --wrap true --begin=soon", 1, `--begin "soon": Invalid time specification`)

	p.must(t, "scontrol update JobId="+array+" Dependency= ArrayTaskThrottle=2")
	p.prints(t, "squeue -h -tR -Si -o %K:%l -j "+array, "0:1:10:00\n1:1:10:00\n")
	p.expect(t, "scontrol update JobId="+array+"_0 StartTime=now+1hour", 1, `^Job is no longer pending execution for job`)
}

func TestSqueue_ShowsTheLateStart(t *testing.T) {
	p := newPartitionedPool(t)
	t.Setenv("SLURM_TIME_FORMAT", "%s")
	const wholeHost = "-J whole -w c1 -c 8 "
	p.sbatch(t, wholeHost+"-t 60")
	p.awaitLive(t, "whole")
	began := time.Now().Unix()
	hoursAhead := func(stamp string) int64 {
		seconds, _ := strconv.ParseInt(stamp, 10, 64)
		return (seconds - began + 1800) / 3600
	}
	p.sbatch(t, wholeHost+"-t 120")
	p.sbatch(t, wholeHost+"-t 60 --hold")
	last := p.sbatch(t, wholeHost+"-t 60")
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, out, _ := p.run(t, "", "squeue -h --start -o %S")
		starts := strings.Fields(out)
		require.Len(c, starts, 3)
		assert.Equal(c, []any{int64(1), int64(3), "N/A"}, []any{hoursAhead(starts[0]), hoursAhead(starts[1]), starts[2]})
	}, need.Patience, 10*time.Millisecond)
	p.expect(t, "scontrol show job "+last, 0, `StartTime=\d+ `)

	_, _, note := p.run(t, "", "sbatch --test-only --hold --wrap true -t 60 "+wholeHost)
	require.Regexp(t, `^sbatch: Job 0 to start at \d+ using 8 processors on nodes c1 in partition \w+\n$`, note)
	assert.EqualValues(t, 4, hoursAhead(strings.Fields(note)[6]))
	jobs, err := p.cluster.ListJobs(t.Context(), &musterv1.ListJobsRequest{})
	require.NoError(t, err)
	assert.Len(t, jobs.Jobs, 4)
}

func TestSqueue_ShowsTheStartOfEachTask(t *testing.T) {
	p := newPartitionedPool(t)
	t.Setenv("SLURM_TIME_FORMAT", "%s")
	const wholeHost = "-J whole -w c1 -c 8 "
	p.sbatch(t, wholeHost+"-t 60")
	p.awaitLive(t, "whole")
	began := time.Now().Unix()
	startsIn := func(line string, hours ...int64) {
		t.Helper()
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			_, out, _ := p.run(t, "", line)
			var got []int64
			for _, match := range regexp.MustCompile(`StartTime=(\d+)`).FindAllStringSubmatch(out, -1) {
				seconds, _ := strconv.ParseInt(match[1], 10, 64)
				got = append(got, (seconds-began+1800)/3600)
			}
			assert.Equal(c, hours, got, line)
		}, need.Patience, 10*time.Millisecond)
	}
	const squeue = "squeue -h -Si -o StartTime=%S -j "

	delayed := p.sbatch(t, wholeHost+"-t 60 --begin now+10minutes")
	startsIn(squeue+delayed, 1) // the host is taken at its begin time
	p.must(t, "scancel "+delayed)

	array := p.sbatch(t, wholeHost+"-t 120 -a 0-3")
	startsIn(squeue+array, 1)
	startsIn(squeue+array+" -r", 1, 3, 5, 7)
	startsIn("scontrol show job "+array+"_3", 7)
	p.must(t, "scontrol update JobId="+array+"_1 StartTime=now+3days")
	startsIn(squeue+array+"_1", 72)
	startsIn(squeue+array+"_[2-3]", 3)
	p.must(t, "scancel "+array)

	throttled := p.sbatch(t, wholeHost+"-t 120 -a 0-3%1")
	startsIn("scontrol show job "+throttled+"_2", 5) // it has no world
}

func TestDefaultPartition_AppliesWithoutTheOption(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	p.expect(t, "cluster set default-partition=cpu,gpu", 1, `name one partition`)
	p.must(t, "cluster set default-partition=gpu")
	p.tokens["eve"] = strings.TrimSpace(p.must(t, "access add eve --role user --team audio --lasting"))
	p.become(t, "eve")
	p.expect(t, "sinfo -h -o %P", 0, `^cpu\ngpu\*\n$`)
	p.expect(t, "scontrol -o show partition", 0, `^PartitionName=cpu [^\n]* Default=NO .*\nPartitionName=gpu .* Default=YES `)
	for _, flags := range []string{"", "-p cpu", "-p all", "-a 0-1"} {
		p.sbatch(t, "--hold "+flags)
	}
	p.replay(t, "#!/bin/sh\n#MUSTER --on partition=cpu\n", "sbatch")
	p.prints(t, "squeue -h -Si -o %P:%t", "gpu:PD\ncpu:PD\ncpu,gpu:PD\ngpu:PD\ncpu:R\n")

	p.become(t, "root")
	p.must(t, "cluster set default-partition=gone")
	p.expect(t, "sbatch --wrap true", 1, `the cluster setting default-partition: --partition "gone": invalid partition`)
	p.must(t, "cluster set default-partition=none")
	p.expect(t, "squeue -h -o %P -j "+p.sbatch(t, "--hold"), 0, `^cpu,gpu\n$`)
}
