package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// newPartitionedPool has the hosts c1, g1 and g2 in the partitions cpu and gpu. The caller is cat
// of the team audio, with the Unix name me.
func newPartitionedPool(t *testing.T) partitionedPool {
	p := partitionedPool{newTeamsPool(t, "operator")}
	p.must(t, "cluster set lease=10s")
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	for _, name := range []string{"c1", "g1", "g2"} {
		_, err := p.root.Join(ctx, client.MemberConfig{
			Machine: name, Key: name, Address: "tcp:127.0.0.1", Host: idleHost{}, Labels: map[string]string{"partition": name[:1] + "pu"},
			Offer: &musterv1.HostSpec{Slots: 8, MilliCpus: 8000, Features: strings.Fields("environment exec gpus notices private script steps unprivileged")},
		})
		require.NoError(t, err)
	}
	t.Setenv("USER", "me")
	p.become(t, "cat")
	return p
}

// A partitionedPool passes no --insecure=false, which Slurm's commands would refuse.
type partitionedPool struct{ *teamsPool }

func (p partitionedPool) run(t *testing.T, input, line string, words ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	args := strings.Fields("--servers " + p.server + " --timeout " + need.Patience.String() + " " + line)
	code = run(t.Context(), append(args, words...), strings.NewReader(input), &out, &errs)
	return code, out.String(), errs.String()
}

// replay runs a command line with an input, and with further words that may contain spaces.
func (p partitionedPool) replay(t *testing.T, input, line string, words ...string) string {
	t.Helper()
	code, out, errs := p.run(t, input, line, words...)
	require.Zero(t, code, "%s: %s", line, errs)
	return out
}

func (p partitionedPool) must(t *testing.T, line string) string {
	t.Helper()
	return p.replay(t, "", line)
}

func (p partitionedPool) expect(t *testing.T, line string, wantedCode int, pattern string) {
	t.Helper()
	code, out, errs := p.run(t, "", line)
	assert.Equal(t, wantedCode, code, line)
	assert.Regexp(t, "(?s)"+pattern, out+errs, line)
}

// The command lines are those in the sources of the clients.
func TestQueries_AnswerTheLinesOfClients(t *testing.T) {
	p := newPartitionedPool(t)
	script := strings.Join([]string{
		"#!/bin/bash", "--job-name=mesh", "--ntasks-per-node=1", "--nodes=2", "--output=slurm_%j_mesh.out", "--error=slurm_%j_mesh.err",
		"--exclusive", "--partition=gpu", "--account=Lab", "--qos=high\nsrun python -c pass\n",
	}, "\n#SBATCH ")
	require.Equal(t, "Submitted batch job 1\n", p.replay(t, script, "sbatch"))
	p.awaitLive(t, "mesh-1")

	t.Run("Open OnDemand", func(t *testing.T) {
		letters := strings.Split("aABcCdDeEfFgGhHiIjJkKlLmMnNoOqPQrStTuUvVwWxXyYzZb", "")
		details := p.replay(t, "", "squeue --all --states=all --noconvert -j 1 -o", "\x1e%"+strings.Join(letters, "\x1f%"))
		values := strings.Split(strings.Split(details, "\x1e")[2], "\x1f")
		require.Len(t, values, len(letters))
		assert.Equal(t, []string{"Lab", "1"}, values[:2])
		p.expect(t, "sacctmgr -nP show users withassoc format=account,cluster,partition,qos where user=me", 0, `^audio\|muster\|\|normal,high\n`)
		p.expect(t, "sacctmgr -nP show users withassoc format=account,qos where user=me cluster=site", 0, `^audio\|normal,high\n`)
		assert.Regexp(t, `^ 2/1/3/\d+/\d+/0/24\n$`, p.replay(t, "", "sinfo", "-aho %A/%D/%C"))
		assert.Regexp(t, `^c1 +\(null\) +\(null\) +\ng1 `, p.replay(t, "", "sinfo", "-ahNO ,nodehost,gres:8,gresused:8"))
	})
	t.Run("Snakemake", func(t *testing.T) {
		p.expect(t, "sacct -nu me -o Account%256", 0, `^ +Lab \n`)
		p.expect(t, "sacctmgr -n -s list user me format=account%20", 0, `^ {15}audio \n +Lab \n +lab \n$`)
	})
	t.Run("Toil", func(t *testing.T) {
		p.expect(t, "scontrol show config", 0, `\nAcctGatherNodeFreq += 0 sec\n.*\nSchedulerTimeSlice += 1 sec\n`)
		assert.Contains(t, p.replay(t, "", "sinfo -a -o", "%P %G %l %p %c %m"), "\ngpu (null) infinite 1 8 0\n")
	})
	t.Run("reportseff", func(t *testing.T) {
		p.expect(t, "sacct --helpformat", 0, `\nAdminComment\n`)
		p.expect(t, "sacct -P -n --delimiter=^|^ --format=AdminComment,JobID,State --jobs=1", 0, `^\^\|\^1\^\|\^RUNNING\n`)
	})
	t.Run("TorchX", func(t *testing.T) {
		p.expect(t, "sacct --json", 0, `"job_id": 1,.*"current": \[\s+"RUNNING"`)
	})
	t.Run("Monarch", func(t *testing.T) {
		var answer struct {
			Jobs []struct {
				State     []string `json:"job_state"`
				Resources struct {
					Nodes struct{ Allocation []struct{ Name string } }
				} `json:"job_resources"`
			}
		}
		require.NoError(t, json.Unmarshal([]byte(p.must(t, "squeue --job 1 --json")), &answer))
		require.Len(t, answer.Jobs, 1)
		assert.Equal(t, []string{"RUNNING"}, answer.Jobs[0].State)
		assert.ElementsMatch(t, []struct{ Name string }{{"g1"}, {"g2"}}, answer.Jobs[0].Resources.Nodes.Allocation)
		p.must(t, "scancel 1")
		p.expect(t, "wait mesh-1", 1, ``)
		p.expect(t, "squeue --job 1 --json", 0, `"jobs": \[\s*\]`)
	})
	p.expect(t, "squeue --json=v0.0.39", 1, `only the layout v0.0.42`)
	p.expect(t, "scontrol show node --json", 1, `unrecognized option '--json': only jobs have this format`)
	p.expect(t, "squeue --helpFormat", 0, `^account\naccruetime\n`)
	p.expect(t, "sinfo --helpformat", 0, `^%a\n%b\n`)
}

func TestQueries_HideAPrivateJobFromColleagues(t *testing.T) {
	p := newPartitionedPool(t)
	const script = "#!/bin/sh\n#MUSTER --private\n#SBATCH -A plugh -q plugh --comment plugh -D /plugh -i plugh -o plugh -e plugh\nplugh"
	for _, kind := range []string{"", "-d afterok:1", "--array 0-1"} {
		p.replay(t, script, "sbatch --export NONE "+kind)
	}
	check := func(lines ...string) {
		for _, line := range lines {
			p.become(t, "cat")
			assert.Contains(t, p.must(t, line), "plugh", line)
			p.become(t, "dan")
			answer := p.must(t, line)
			assert.Contains(t, answer, "audio", line)
			assert.NotContains(t, answer, "plugh", line)
		}
	}
	check("squeue --json", "scontrol show job --json", "sacct -a --json", "sacct -aPo ALL", "squeue -o %all", "sacctmgr show assoc")
	p.expect(t, "squeue -h -q plugh", 0, `^$`)
	p.expect(t, "squeue -h -A plugh", 0, `^$`)
	p.become(t, "root")
	p.must(t, "cluster set ended-worlds=0")
	p.must(t, "scancel 1")
	p.awaitHistory(t, "1")
	check("sacct -j 1 --json")
}

func TestQueries_KnowAccountsAndQOS(t *testing.T) {
	p := newPartitionedPool(t)
	p.must(t, sbatchSleep)
	p.must(t, sbatchSleep+"-A vision -q high")
	p.must(t, sbatchSleep+"-q high --array 0")
	p.expect(t, "squeue -h -Si -o %i:%a:%q:%g", 0, `^1:audio:normal:audio\n2:vision:high:audio\n3_0:audio:high:audio\n$`)
	p.expect(t, "squeue -h -A audio -q high -o %i", 0, `^3_0\n$`)
	p.expect(t, "sacctmgr -P show user", 0, `^User\|Def Acct\|Admin\nme\|audio\|None\n$`)
	p.expect(t, "sacctmgr -nP show assoc account=vision format=User,Account,MaxWall", 0, `^me\|vision\|\n$`)
	p.expect(t, "sacctmgr -nP show qos format=name", 0, `^normal\nhigh\n$`)
	p.expect(t, "sacctmgr -nPs show account audio", 0, `^audio\|audio\|audio\|muster\|\|me\|[^\n]*\n$`)
	p.expect(t, "sacctmgr -n -s list user dan", 0, `^$`)
	p.expect(t, "sacctmgr -i add account physics", 1, `'muster team'`)
	p.expect(t, "sacctmgr show user format=Acount", 1, `"acount"`)
	p.must(t, "scancel -q high")

	p.become(t, "root")
	p.expect(t, "sacctmgr -nP show assoc format=account", 0, `^me\n$`)
	p.must(t, "cluster set ended-worlds=0")
	p.awaitHistory(t, "wrap-2")
	p.awaitHistory(t, "wrap-3")
	p.expect(t, "sacct -aXnP -q high -o JobID,Account,QOS", 0, `^2\|vision\|high\n3\|audio\|high\n$`)
	p.expect(t, "squeue -h -o %i", 0, `^1\n$`)
}

func TestQueries_ListAJobUnderThePartitionsOfItsHosts(t *testing.T) {
	p := newPartitionedPool(t)
	for _, flags := range []string{"-w g1", "-N2 -w c1,g2", "-d afterany:1", "-w c1 --array 0"} {
		p.must(t, sbatchSleep+flags)
	}
	p.awaitLive(t, "wrap-")
	p.expect(t, "squeue -h -Si -o %i:%P", 0, `^1:gpu\n2:cpu,gpu\n3:cpu,gpu\n4_0:cpu\n$`)
	p.expect(t, "squeue -h -Si -p gpu -o %i", 0, `^1\n2\n3\n$`)
	p.expect(t, "squeue -h -Si -p all -o %i", 0, `^1\n2\n3\n4_0\n$`)
	p.expect(t, "scontrol show job 1", 0, ` Partition=gpu `)
	p.expect(t, "scancel -p cpu", 0, `^scancel: left out waiting jobs .*, such as 3; `)
	p.become(t, "root")
	p.must(t, "cluster set ended-worlds=0")
	p.awaitHistory(t, "wrap-2")
	p.awaitHistory(t, "wrap-4")
	p.expect(t, "squeue -h -Si -o %i", 0, `^1\n3\n$`)
	p.expect(t, "sacct -XnP -j 1,4 -r cpu -o JobID,Partition", 0, `^4\|cpu\n$`)
}

func TestQueries_ShowTheOwnerTheQOSOfPrivateJobs(t *testing.T) {
	p := newPartitionedPool(t)
	for _, flags := range []string{"-q high", "-q later -d afterany:1", "-q many --array 0-1"} {
		p.replay(t, "#!/bin/sh\n#MUSTER --private\nsleep\n", "sbatch --export NONE "+flags)
	}
	p.expect(t, "sacctmgr -nP show qos format=name", 0, `^normal\nhigh\nlater\nmany\n$`)
}

func TestQueries_ShowTheLimitWithWhichADependentJobStarts(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	p.must(t, "team set audio --default-time 12h")
	p.become(t, "cat")
	for _, flags := range []string{"", "-d afterok:1", "-d afterok:1 --array 0-3", "-d afterok:1 -t 5"} {
		p.must(t, sbatchSleep+flags)
	}
	p.become(t, "root")
	p.must(t, "team set audio --default-time 1h")
	p.expect(t, "squeue -h -Si -o %l", 0, `^(12:00:00\n){3}5:00\n$`)
	p.expect(t, "scontrol show job 2", 0, ` TimeLimit=12:00:00 `)
}

func TestQueries_BriefSummariesLackOnlyTheirTexts(t *testing.T) {
	p := newPartitionedPool(t)
	p.must(t, "submit --export NONE --on rack=none --private --time 1h --procs 2 --gpus 2 --label a=b -- sleep")
	summaryOf := func(req *musterv1.ListJobsRequest) *musterv1.JobSummary {
		listing, err := p.cluster.ListJobs(t.Context(), req)
		require.NoError(t, err)
		return listing.Jobs[0]
	}
	full := summaryOf(&musterv1.ListJobsRequest{})
	brief := summaryOf(&musterv1.ListJobsRequest{Brief: true})
	full.Command, full.Reason, full.Account, full.Batch, full.Bill = "", "", nil, nil, nil
	full.Trouble = brief.Trouble // the leader adds it, whenever it has found it
	assert.Equal(t, full.String(), brief.String())
}
