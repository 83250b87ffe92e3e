package process

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestSbatch_BadInput: odd input works, or gets one line with the cause and the line of the script.
// The pool has two hosts, each with 16 processors, 4000M and 4 GPUs.
func TestSbatch_BadInput(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 2)
	requireOneLine := func(t *testing.T, u *batchUser, command, pattern string) {
		t.Helper()
		code, out, errs := u.try(command)
		require.Positive(t, code, command)
		require.Empty(t, out, command)
		require.Regexp(t, `\A.*`+pattern+`.*\n\z`, errs, command)
	}

	t.Run("directives", func(t *testing.T) {
		u := p.user(t)
		for directive, cause := range map[string]string{
			"--nodes=2\r":                   "CR LF",
			"\u2013nodes=2":                 "typographic dash U.2013",
			"-\u2014nodes=2":                "typographic dash",
			"-J \u201ctwo words\u201d":      "plain quotes",
			"--nodelist=gpu[1-1000000000]":  "--nodelist",
			"--array=0-1000000000":          "--array",
			"--ntasks=1000000000":           "--ntasks.*give a number from 1 to",
			"--ntasks-per-node=17":          "CPUs on each node: the job needs 17, .* 16",
			"--gres=gpu:5":                  "GPUs on each node: the job needs 5, .* 4",
			"--gpus=9":                      "--gpus.*needs",
			"--mem=5G":                      "memory on each node: the job needs 5120M, .* 4000M",
			"--nodelist=127.0.0.[2-3] -N 2": `no host "127.0.0.3"`,
		} {
			u.write("job.sh", "#!/bin/sh\n#SBATCH --time=5\n#SBATCH "+directive+"\ntrue\n")
			requireOneLine(t, u, "sbatch job.sh", `job\.sh:3: .*`+cause)
		}
		u.write("job.sh", "#!/bin/sh\n#MUSTER --private\n#MUSTER --procs 2\ntrue\n")
		requireOneLine(t, u, "sbatch job.sh", `job\.sh:3: --procs is not for a batch script`)
		require.Empty(t, u.must("squeue", "-h", "-t", "all"), "a refused script leaves no job")
	})
	t.Run("a job that is larger than the pool waits, with a note", func(t *testing.T) {
		u := p.user(t)
		for _, directive := range []string{"--nodes=3", "--ntasks=33"} {
			u.write("job.sh", "#!/bin/sh\n#SBATCH "+directive+"\ntrue\n")
			require.Regexp(t, `\Asbatch: job\.sh:2: .*needs 3 hosts, and the pool has 2.*waits for more\z`, u.sh("sbatch -Q job.sh 2>&1"))
		}
		u.must("scancel", "--me")
	})
	t.Run("commands", func(t *testing.T) {
		u := p.user(t)
		for command, cause := range map[string]string{
			"echo '#!/bin/sh' >big.sh; truncate -s 100M big.sh; sbatch big.sh": `big\.sh: the script is too large`,
			"{ echo '#!/bin/sh'; yes 2>/dev/null; } | sbatch":                  "the script is too large",
			"scontrol show hostnames 'gpu[1-1000000000]'":                      "host list",
			"srun --jobid 999999 true":                                         "Unable to confirm allocation for job 999999",
		} {
			requireOneLine(t, u, command, cause)
		}
	})
	t.Run("steps that are larger than their job", func(t *testing.T) {
		u := p.user(t)
		causes := map[string]string{
			"-N3":                     "Only allocated 2 nodes asked for 3",
			"-n3":                     "CPUs on each node: the job needs 2, and the job has 1",
			"-n1000000000":            "give a number from 1 to",
			"--gres=gpu:2":            "GPUs on each node: the job needs 2, and the job has 1",
			"--nodelist=n[1-9999999]": "host list",
		}
		script := onTwoNodes + "#SBATCH --gres=gpu:1\n"
		for option := range causes {
			script += "srun '" + option + "' true 2>'errors" + option + "' && exit 1\n"
		}
		u.sbatch("--wait", script+"srun true")
		for option, cause := range causes {
			require.Regexp(t, `\Asrun: error: .*`+cause+`.*\n\z`, u.read("errors"+option))
		}
	})
	t.Run("a byte order mark, tabs and odd names work", func(t *testing.T) {
		for _, name := range []string{"a|b", "two\nlines"} {
			u := p.user(t)
			u.env = append(u.env, "NAME="+name)
			id := u.sbatch(`--wait -J "$NAME"`, "\ufeff#!/bin/sh\n#SBATCH\t--nodes\t2\t-o\tout\t\nsrun printenv SLURM_JOB_NAME")
			require.Equal(t, strings.Repeat(name+"\n", 2), u.read("out"))
			row := u.sh(`sacct -XnP -o JobID,JobName,State --name "$NAME"`)
			require.Regexp(t, `\A`+id+`\|[^|\n]+\|COMPLETED\z`, row, "a client can split the row")
		}
	})
}

// TestSbatch_WaitsForTheFirstHost: a pool without hosts takes a job, says why it waits, and runs it
// once an agent has joined.
func TestSbatch_WaitsForTheFirstHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 0)
	u := p.user(t)
	require.Contains(t, u.sh("sbatch -o out --wrap 'echo ran' 2>&1"), "no host of the pool runs batch scripts")
	p.addHost(t, batchHostPrefix+"1")
	u.awaitText("out", "ran")
	require.NotContains(t, u.sh("sbatch -o out --wrap true 2>&1"), "no host")
}
