package process

import "github.com/stretchr/testify/require"

// From v1.6.0 on, the batchWork of an archive also has these:
//
//	TEAM-on-hold   a held job with a reason, which asks for all memory of its host
//	TEAM-later     an array with a begin time in the year 2200, and a changed time limit
//	TEAM-follower  a job that waits for the start of TEAM-on-hold
//	TEAM-group     a Unix group with a rule for logins
//	TEAM-barred    a Unix user whose identity is revoked
//
// No archive has an allowance, since that ends within a year. The golden logs of package fsm do.

// deferredKeys is poolKeys for that work.
var deferredKeys = []string{"deferral", "hold", "beginUnixMs", "submittedLimits", "allMemory", "bill", "groupRule", "unixBar"}

func (w batchWork) beginDeferredWork(binary string) {
	const sbatch = "sbatch --parsable --nodelist TEAM --export NONE --output /dev/null --wrap true "
	w.slurm(binary, sbatch+"--job-name TEAM-on-hold --mem 0 --hold")
	later := w.slurm(binary, sbatch+"--job-name TEAM-later --array 0-2 --begin 2200-01-01")
	w.slurm(binary, "scontrol update TimeLimit=7 JobId="+later)
	held := w.slurm(binary, "squeue -h --name TEAM-on-hold -o %i")
	w.run("hold " + held + " --reason kept")
	w.slurm(binary, sbatch+"--job-name TEAM-follower --dependency after:"+held)

	w.administer("access group TEAM-group --role user --team TEAM")
	w.administer("access add TEAM-barred --role user --team TEAM --unix-user TEAM-barred")
	w.administer("access revoke TEAM-barred")
	w.administer("access add TEAM-barred --role user --team TEAM") // without the Unix user, so the bar needs a record of its own
	w.requireDeferredWork()
}

// requireDeferredWork checks that the cluster still acts on each part of that work.
func (w batchWork) requireDeferredWork() {
	w.t.Helper()
	squeue := func(name, format string) string {
		return w.slurm(Binary(w.t), "squeue -h --name TEAM-"+name+" -o "+format)
	}
	require.Equal(w.t, "JobHeldUser", squeue("on-hold", "%r"))
	require.Equal(w.t, "BeginTime,7:00", squeue("later", "%r,%l"))
	require.Equal(w.t, "Dependency", squeue("follower", "%r"))
	w.shows(`the reason for the hold is "kept"`, "explain "+squeue("on-hold", "%i"))
	w.shows(`TEAM-group +user +TEAM`, "access group")
	w.shows(`TEAM-barred`, "access list")
}
