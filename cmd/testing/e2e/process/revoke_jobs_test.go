package process

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestRevoke_TellsWhichJobsEnd(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1, patientLease...)
	admin, ann := p.user(t), p.user(t)
	ann.logIn("ann")
	batch := ann.sh("sbatch --parsable -J batch --wrap 'sleep 600'")
	ann.sh("salloc -J detached --no-shell")
	ann.sh("salloc -J second --no-shell --dependency afterok:" + ann.sh("sbatch --parsable --wait --wrap true"))
	background := func(command string) { ann.sh(command + " </dev/null >>log 2>&1 &") }
	background("srun -J running sh -c 'echo begins; exec sleep 600'")
	ann.awaitText("log", "begins")
	background("salloc -J dependent --dependency afterok:" + batch + " true")
	background("salloc -J queued --exclusive --no-shell")
	jobs := func() []string { return strings.Fields(admin.sh("squeue --noheader --format %j")) }
	ann.Eventually("all jobs", func() bool { return len(jobs()) == 6 })

	host := p.hosts[batchHostPrefix+"1"]
	host.Signal(syscall.SIGSTOP) // so that the running job cannot end before the command lists it
	said := admin.sh("muster access revoke ann")
	host.Signal(syscall.SIGCONT)
	require.Regexp(t, `3 jobs of ann will end .*: running-\d+, (dependent|queued)-\d+, (dependent|queued)-\d+\.`, said)
	require.Regexp(t, `ann still has 3 jobs, .*: batch-\d+, detached-\d+, second-\d+\.\nTheir ranks keep running`, said)

	// The leader waits a minute before it ends the jobs that have no hosts.
	ann.Eventually("the end of the running job", func() bool { return !slices.Contains(jobs(), "running") })
	require.Subset(t, jobs(), []string{"batch", "detached", "second"})
}
