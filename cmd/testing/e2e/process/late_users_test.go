package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/testing/need"
)

// returnedHost starts an agent that has been a host before, as after a reboot.
func returnedHost(t *testing.T, c *Cluster, name string, flags ...string) *Program {
	agent, _ := startHost(t, c, name, flags...)
	c.joined(agent)
	require.Zero(t, agent.Stop())
	agent.Again()
	c.joined(agent)
	return agent
}

func TestBootGrace_EachKindOfJobWaitsForItsDirectory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, mount := New(t, "--lease", "10s"), filepath.Join(t.TempDir(), "nfs")
	a := returnedHost(t, c, "a", "--slots", "16", "--cpus", "32")
	b := returnedHost(t, c, "b", "--slots", "16", "--cpus", "32")
	const script = `echo ran >>"$0"`
	kinds := map[string][]string{
		"plain":    {},
		"restarts": {"--restart", "all", "--max-restarts", "0"},
		"hosts":    {"--procs", "2", "--procs-per-host", "1", "--distinct-hosts"},
		"array":    {"--array", "0-1"},
		"elastic":  {"--procs", "1:2", "--procs-per-host", "1", "--restart", "all"},
		"private":  {"--private"},
	}
	for name, flags := range kinds {
		c.succeeds(slices.Concat([]string{"submit", "--name", name, "--cwd", mount}, flags, []string{"--", "sh", "-c", script, name})...)
	}
	c.succeeds("submit", "--name", "program", "--", mount+"/train")
	batch := c.must("sbatch", "--parsable", "--chdir", mount, "--output", "/dev/null", "--wrap", "echo ran >>batch")
	for _, job := range []string{"plain", "restarts", "hosts", "elastic", batch} {
		c.shows(`has just started.*working directory ".*/nfs" does not exist yet`, "explain", job)
	}
	c.shows(`has just started.*program ".*/nfs/train" does not exist yet`, "explain", "program")

	c.shows(`plain +Starting .*working directory`, "jobs")
	c.shows(`is not ready for it`, "watch", "plain", "--kind", "host-late", "--from", "1", "--timeout", "1s")

	// Other jobs run meanwhile, and a mistyped command still fails at once.
	c.succeeds("submit", "--wait", "--hosts", "a", "--", "true")
	code, _, _ := c.Muster("submit", "--wait", "--", "mistyped")
	require.Equal(t, 127, code)

	// The wait outlasts a leader, a restore and a reload. A run that is in a backup is lost if it ends
	// before the restore, even by a refusal. So the agents stand still meanwhile.
	a.Signal(syscall.SIGSTOP)
	b.Signal(syscall.SIGSTOP)
	c.succeeds("cluster", "transfer-leader")
	saved := filepath.Join(t.TempDir(), "saved")
	c.succeeds("state", "save", saved)
	c.succeeds("state", "restore", saved, "--yes")
	a.Signal(syscall.SIGCONT)
	b.Signal(syscall.SIGCONT)
	a.from = len(a.Log())
	a.Signal(syscall.SIGHUP)
	c.joined(a)
	c.succeeds("submit", "--name", "reloaded", "--hosts", "a", "--cwd", mount, "--", "true")
	c.shows(`has just started`, "explain", "reloaded")
	c.Eventually("the release of all jobs that the restore holds", func() bool {
		return !strings.Contains(c.must("release", "--restored"), "may be held later")
	})

	ready := t.TempDir()
	require.NoError(t, os.Symlink("/bin/true", filepath.Join(ready, "train")))
	require.NoError(t, os.Rename(ready, mount))
	for _, job := range []string{"plain", "restarts", "hosts", "array", "elastic", "private", "program", "reloaded", batch} {
		c.succeeds("wait", job, "--timeout", "1m")
	}
	for file, runs := range map[string]int{"plain": 1, "restarts": 1, "hosts": 2, "array": 2, "private": 1, "batch": 1} {
		require.Len(t, readWords(mount, file), runs, file)
	}
	c.RequireConverged()
}

// The grace ends at an uptime, which an agent that replaces itself passes on in a variable.
func TestBootGrace_Ends(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	end := machine.Local().Uptime() + 8*time.Second
	agent := &Program{prefix: []string{"env", "MUSTER_AGENT_REPLACED=" + end.String()}}
	agent.init(t, "a")
	agent.start([]string{"host", "--servers", c.Addresses(), "--state-dir", t.TempDir()})
	c.joined(agent)
	code, out, errs := c.Muster("submit", "--wait", "--time", "4s", "--cwd", "/mistyped", "--", "true")
	require.Equal(t, 126, code, out+errs)
	require.Contains(t, out+errs, `working directory "/mistyped" does not exist on this machine`)
	require.GreaterOrEqual(t, machine.Local().Uptime(), end)
}

func TestBootGrace_AJobWaitsForItsUserOrMoves(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newPeoplePool(t)

	// The stand-ins for LDAP know ann once the file "up" exists.
	bin := t.TempDir()
	for program, answer := range map[string]string{
		"getent": fmt.Sprintf("ann:*:%d:%d::%s:/bin/sh", unixUsers["ann"], staffGroup, p.home("ann")),
		"id":     fmt.Sprint(staffGroup),
	} {
		script := fmt.Sprintf("#!/bin/sh\ncase $* in *ann) test -e %s/up && echo '%s' || exit 2 ;; *) PATH=${PATH#*:} exec %s \"$@\" ;; esac\n",
			bin, answer, program)
		syscall.ForkLock.RLock() // a child of another test would keep the script open for writing
		err := os.WriteFile(filepath.Join(bin, program), []byte(script), 0o755)
		syscall.ForkLock.RUnlock()
		require.NoError(t, err)
	}
	p.agentEnv = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
	late := p.host(t, "late", []string{"bob"})
	require.Zero(t, late.Stop())
	late.Again()
	p.joined(late.Program)
	ann, bob := p.add(t, "ann", "--role", "user", "--unix-user", "ann"), p.add(t, "bob", "--role", "user", "--unix-user", "bob")

	ann.create(t, "moves", "id -u")
	p.shows(`has just started.*on late, there is no user ann`, "explain", "moves")
	require.Equal(t, "42002", strings.TrimSpace(bob.output(t, "other", "id -u")))
	p.agentEnv = nil
	p.host(t, "ready", []string{"ann"})
	p.wait(t, 0, "moves", "completed")

	ann.create(t, "waits", "id -u", "--hosts", "late")
	p.shows(`has just started`, "explain", "waits")
	touch(t, bin, "up")
	p.succeeds("wait", "waits", "--timeout", "1m")
	require.Equal(t, "42001", strings.TrimSpace(ann.must(t, "logs", "waits/0")))
}
