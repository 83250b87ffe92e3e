package process

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestSbatch_BeyondTheRecordings holds what Slurm 22.05 cannot record: Muster's own lines, and what
// follows Slurm 24.11.
func TestSbatch_BeyondTheRecordings(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 2)

	t.Run("a program gets no notes on a site, and no progress", func(t *testing.T) {
		u := p.user(t)
		u.write("job.sh", "#!/bin/sh\n#SBATCH -A lab --mail-type=END -o out\n#MUSTER --upload .\nsrun --cpu-bind=q echo ran\n")
		require.Regexp(t, `\ASubmitted batch job \d+\z`, u.sh("sbatch --wait job.sh 2>&1"))
		require.Equal(t, "ran\n", u.read("out"))
	})
	t.Run("warnings follow the id", func(t *testing.T) {
		u := p.user(t)
		u.write("job.sh", "#!/bin/sh\n#SBATCH -N2 -n1\n#MUSTER --env MUSTER_WORLD=1 --grace 1h\n")
		for _, options := range []string{"", "--array=0 --parsable"} {
			require.Regexp(t, `\A(Submitted batch job )?\d+\n(muster: warning: .*\n){2}sbatch: Warning: can't run .*\z`,
				u.sh("sbatch "+options+" job.sh 2>&1"))
		}
		// A job that starts late would create its output file while the directory is removed.
		u.Eventually("the end of both jobs", func() bool { return u.sh("squeue --noheader") == "" })
	})
	t.Run("directories are created", func(t *testing.T) {
		u := p.user(t)
		u.sh(`umask 027; sbatch -W -J a -o %x/b/out -e c/err --wrap 'srun -o d/out echo step; srun -o e/%t/out echo task; echo script'`)
		require.Equal(t, "script\nstep\ntask", u.sh("cat a/b/out c/err d/out e/0/out"))
		require.Equal(t, "750", u.sh("stat -c %a a/b c d e/0 | uniq"))
	})
	t.Run("all nodes know the account and the times", func(t *testing.T) {
		const script = onTwoNodes + `
srun sh -c 'echo $SLURM_JOB_ACCOUNT $SLURM_JOB_QOS $((SLURM_JOB_END_TIME - $0))' "$SLURM_JOB_START_TIME"`
		u := p.user(t)
		u.env = append(u.env, "USER=ann")
		for options, want := range map[string]string{"": "ann normal 31536000\n", "-A lab -q high -t 20 -a 0": "lab high 1200\n"} {
			u.sbatch("--wait -o out "+options, script)
			require.Equal(t, strings.Repeat(want, 2), u.read("out"))
		}
	})
	t.Run("the team and the host give the defaults", func(t *testing.T) {
		u := p.user(t)
		u.joined(Start(t, "gpu1", "host", "--servers", p.Addresses(), "--machine", "gpu1", "--state-dir", t.TempDir(),
			"--label", "partition=gpu", "--cgroups", "off", "--gpu-poll", "0", "--user", ownUser))
		u.must("team", "set", "vision", "--default-time", "5m")
		u.env = append(u.env, "MUSTER_TOKEN="+u.must("access", "add", "bob", "--role", "operator", "--team", "vision", "--lasting"))
		u.sbatch("--wait -o out -w gpu1",
			"#!/bin/sh\necho $SLURM_JOB_ACCOUNT $SLURM_JOB_PARTITION $((SLURM_JOB_END_TIME - SLURM_JOB_START_TIME))")
		require.Equal(t, "vision gpu 300\n", u.read("out"))
	})
}
