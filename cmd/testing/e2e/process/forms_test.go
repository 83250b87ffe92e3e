package process

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// A program can run in three forms, which take different paths through the client and the servers:
// as a world, as a job with a dependency, and under `muster run`. The tests of this file check that
// a flag has the same effect in each.

// A form is a command that runs a program, prints its output, and exits with its code.
type form struct {
	name    string
	command string // ends with the flag that takes the name of the job
}

var (
	plainForm     = form{"plain", "submit --wait --name"}
	dependentForm = form{"dependent", "submit --wait --after first --name"}
	runForm       = form{"run", "run --world"}
)

// formSecret is the value of the variable KEY in the commands of all forms.
const formSecret = "not-a-real-key"

// start runs a script in a form, as the job JOB-FORM.
func (f form) start(t *testing.T, c *Cluster, job, flags, script string) *Program {
	name := job + "-" + f.name
	args := slices.Concat(
		[]string{"KEY=" + formSecret, Binary(t), "--servers", c.Addresses()},
		strings.Fields(f.command+" "+name+" "+flags),
		[]string{"--", "sh", "-c", script},
	)
	return startBinary(t, "env", name, args...)
}

// A formEffect is what some flags do to a script.
type formEffect struct {
	name, flags, script string
	// meanwhile acts on the running job. It may be nil.
	meanwhile    func(c *Cluster, job string)
	code         int
	shows, lacks string // patterns for the output; lacks may be empty
}

// printsSecret writes KEY to both streams and in two parts. It ends with what might begin a secret.
const printsSecret = `echo "out=$KEY"; echo "err=$KEY" >&2; printf split=not-a; sleep 0.2; echo -real-key; printf last=not`

var formEffects = []formEffect{{
	name: "variables", flags: "--env A=b --cwd /usr --master-port 29499 --no-torchrun",
	script: `echo "got $A $PWD ${RANK:-none}"`, shows: "got b /usr none",
}, {
	name: "secret", flags: "--secret-env KEY", script: printsSecret,
	shows: `(?s)split=\*\*\*.*last=not`, lacks: formSecret,
}, {
	name: "restarts", flags: "--restart all --max-restarts 1 --backoff 0s",
	script: `echo "try $TORCHELASTIC_RESTART_COUNT"; exit 7`, code: 7, shows: "try 1", lacks: "try 2",
}, {
	name: "giveup", flags: "--restart all --give-up-on 7",
	script: `echo "try $TORCHELASTIC_RESTART_COUNT"; exit 7`, code: 7, shows: "try 0", lacks: "try 1",
}, {
	name: "finish", flags: "--procs 2 --finish-within 1s", script: `[ $RANK = 0 ] || exec sleep 600`,
	code: 1, shows: "rank 1",
}, {
	name: "limit", flags: "--time 1h --stop-signal USR2",
	script:    `trap 'echo saved; exit' USR2; echo ready; while :; do sleep 0.1; done`,
	meanwhile: onceReady("world update JOB --time 1s"), code: 124, shows: "saved",
}, {
	// The cluster's default grace outlasts the test.
	name: "nograce", flags: "--grace 0s", script: deafScript,
	meanwhile: onceReady("cancel JOB"), code: 1, shows: "ready",
}, {
	name: "stopnow", script: deafScript,
	meanwhile: onceReady("cancel JOB --grace 0s"), code: 1, shows: "ready",
}, {
	name: "never", flags: "--procs 8 --on-failure keep --eviction never --time 1h", script: failsAtOnce,
	meanwhile: func(c *Cluster, job string) {
		c.shows("its eviction timeout is off", "explain", job)
		require.NotContains(c.t, c.succeeds("explain", job), "it is evicted")
		require.NotRegexp(c.t, job+` .*Pending`, c.succeeds("jobs"))
		c.succeeds("world", "update", job, "--time", "1s")
	},
	code: 124, shows: "time limit", lacks: "--eviction",
}, {
	name: "evicts", flags: "--procs 8 --on-failure keep --eviction 1s", script: failsAtOnce,
	code: 3, shows: "code 3",
}}

const (
	deafScript = `trap "" TERM; echo ready; exec sleep 600`
	// With failsAtOnce, rank 0 usually fails before the last rank starts, so the job is never Live.
	failsAtOnce = `[ $RANK = 0 ] && exit 3; exec sleep 600`
)

// onceReady returns a step that runs a command when the job JOB has printed "ready".
func onceReady(command string) func(*Cluster, string) {
	return func(c *Cluster, job string) {
		c.shows("ready", "logs", job)
		c.succeeds(strings.Fields(strings.ReplaceAll(command, "JOB", job))...)
	}
}

func TestForms_HaveTheSameEffects(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s", "--proc-timeout", "10m")
	startInstalledAgent(t, c, Binary(t), "a", "--slots", "16")
	c.succeeds("submit", "--wait", "--name", "first", "--", "true")
	checkEffects(t, c)
	checkAgain(t, c)
}

func checkEffects(t *testing.T, c *Cluster) {
	forms := []form{plainForm, dependentForm, runForm}
	for _, effect := range formEffects {
		var programs []*Program
		for _, f := range forms {
			programs = append(programs, f.start(t, c, effect.name, effect.flags, effect.script))
		}
		for _, f := range forms {
			if effect.meanwhile != nil {
				effect.meanwhile(c, effect.name+"-"+f.name)
			}
		}
		for i, p := range programs {
			code := p.Ended()
			about := effect.name + " as " + forms[i].name + ":\n" + p.Log()
			require.Equal(t, effect.code, code, about)
			require.Regexp(t, effect.shows, p.Log(), about)
			if effect.lacks != "" {
				require.NotRegexp(t, effect.lacks, p.Log(), about)
			}
		}
	}
}

// checkAgain checks that a job runs again with the labels, program and variables that it last had.
func checkAgain(t *testing.T, c *Cluster) {
	for _, f := range []form{plainForm, dependentForm} {
		job := "train-" + f.name
		submit := f.start(t, c, "train", "--env LR=old", `echo "ready $LR"; exec sleep 600`)
		onceReady("world label JOB stage="+f.name)(c, job)
		update := startBinary(t, "env", "update-"+f.name, "KEY="+formSecret, Binary(t), "--servers", c.Addresses(),
			"world", "update", job, "--env", "LR=new", "--secret-env", "KEY", "--", "sh", "-c", `echo "got $LR $KEY"; exec sleep 600`)
		require.Zero(t, update.Ended(), update.Log())
		c.shows("got new", "logs", job)
		c.succeeds("cancel", job, "--wait")
		submit.Ended()

		c.succeeds("again", job)
		c.wait(t, 0, job, "live")
		c.shows(`got new \*\*\*`, "logs", job)
		require.Contains(t, c.succeeds("jobs", "--label", "stage="+f.name), job)
	}
}

func TestForms_RunRedactsItsLogs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, mode := range []string{"--tag", "--tty"} {
		dir := t.TempDir()
		run := startBinary(t, "env", "run", "KEY="+formSecret, Binary(t), "run", mode, "--secret-env", "KEY", "--log-dir", dir,
			"--", "sh", "-c", printsSecret)
		require.Zero(t, run.Ended(), run.Log())
		log, err := os.ReadFile(filepath.Join(dir, "0.log"))
		require.NoError(t, err)
		for _, output := range []string{run.Log(), string(log)} {
			require.Regexp(t, `(?s)out=\*\*\*.*split=\*\*\*.*last=not`, output, mode)
			require.Contains(t, output, "err=***", mode)
			require.NotContains(t, output, formSecret, mode)
		}
	}
}

// TestGrace_ZeroIsNotTheDefault: each default outlasts the test, and the programs ignore SIGTERM.
func TestGrace_ZeroIsNotTheDefault(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s", "--proc-timeout", "10m")
	agent, _ := startHost(t, c, "a", "--grace", "0s")
	c.joined(agent)
	for job, command := range map[string]string{"stopped": "world stop JOB --grace 0s", "drained": "drain a --yes --grace 0s"} {
		c.create(t, job, 1, deafScript)
		onceReady(command)(c, job)
		c.succeeds("world", "wait", job, "--for", "ended", "--timeout", "1m")
		c.succeeds("uncordon", "a")
	}
	c.create(t, "left", 1, deafScript)
	c.shows("ready", "logs", "left")
	require.Zero(t, agent.Stop())
}
