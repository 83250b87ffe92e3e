package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUsers_RanksRunAsTheirOwners(t *testing.T) {
	m := installed(t)
	for owner, user := range map[string]string{"ann": "ann", "bob": "bob", "root": "muster-jobs"} {
		r := m.start(owner, "")
		require.Equal(t, m.run("id "+user), r.output("id"))
		require.Regexp(t, `(?s)CapPrm:\t0+\n.*NoNewPrivs:\t1`, r.output("cat /proc/self/status"))
		require.Equal(t, user, m.run(as(owner, "muster exec "+r.world+"/0 -- id -un")))
	}
	require.Contains(t, m.run(as("ann", "muster submit --wait -- sh -c 'touch new; stat -c by-%U ~/new'")), "by-ann")
}

func TestUsers_RanksAreIsolated(t *testing.T) {
	m := installed(t)
	ann, bob := m.start("ann", ""), m.start("bob", "--memory 32M")
	ann.send("echo printed by ann")
	log := m.await("grep -rl 'printed by ann' /var/lib/muster-host")
	for _, command := range []string{
		"cat " + log,
		"cat /proc/" + ann.pid + "/environ",
		"ls /home/ann",
		"cat /var/lib/muster-host/token",
		"cat /var/lib/muster/secret",
		"kill -0 " + ann.pid,
		"kill -0 $PPID",
		"kill -0 " + m.agent("MainPID"),
		"echo max >" + bob.group + "/memory.max",
		"echo $$ >" + ann.group + "/cgroup.procs",
	} {
		require.Regexp(t, "Permission denied|Operation not permitted", bob.output(command), command)
	}
}
