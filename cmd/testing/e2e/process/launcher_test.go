package process

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
)

// launcherPrelude gives the scripts a rank that notes signals in the file "got". After SIGTERM it
// saves until the file "saved" exists.
const launcherPrelude = `
rank='trap "echo TERM >>got" TERM; trap "echo USR1 >>got" USR1; trap "echo HUP >>got" HUP
	echo $MASTER_PORT >up; until [ -e saved ]; do sleep 0.1; done; echo end >>got'
await() { until grep -qs "$2" "$1"; do sleep 0.1; done; }
trap 'kill -KILL $(jobs -p) 2>/dev/null' EXIT
`

// TestIgnoredSignals_AreNotInherited runs itself again, as a background job under nohup would.
func TestIgnoredSignals_AreNotInherited(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"HUP", "INT", "QUIT"} {
		require.ErrorContains(t, exec.Command("sh", "-c", "ulimit -c 0; kill -"+name+" $$").Run(), "signal: ", name)
	}
	if os.Getenv("TEST_IGNORES_SIGNALS") == "" {
		const script = `trap '' HUP INT QUIT; TEST_IGNORES_SIGNALS=1 "$0" -test.run "$1"`
		out, err := exec.Command("sh", "-c", script, os.Args[0], t.Name()).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
}

// TestLauncher runs scripts that treat Muster as other programs do, and compares their output.
func TestLauncher(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, test := range map[string]struct{ script, want string }{
		"USR1 is passed during the grace period, and HUP is not": {`
			$M run -- sh -c "$rank" & await up .; kill $!; kill -HUP $!; await got TERM
			kill -HUP $!; kill -USR1 $!; await got USR1; touch saved; wait $!; echo $? $(cat got)`,
			"143 TERM USR1 end"},
		"SIGQUIT asks the ranks to end": {`
			set -m; $M run -- sh -c "$rank" & await up .; kill -QUIT $!; await got TERM; touch saved; wait $!; echo $? $(cat got)`,
			"131 TERM end"},
		"the ranks are asked although no server answers": {`
			$M server --listen $FREE --data-dir d & server=$!
			$M run --servers $FREE --timeout 1m -- sh -c "$rank" & await up .; kill -KILL $server; kill $!
			began=$SECONDS; await got TERM; touch saved; await got end; echo $((SECONDS - began < 30))`,
			"1"},
		"an agent without a reader of its log leaves, despite SIGHUP": {`
			$M server --listen $FREE --data-dir d & export MUSTER_SERVERS=$FREE
			$M host --state-dir h 2> >(true) & $M world create w --procs 1 --cwd $PWD -- sh -c "$rank" >&2; await up .
			kill $!; await got TERM; kill -HUP $!; touch saved; wait $!; echo $? $(cat got)`,
			"0 TERM end"},
		"an agent under nohup replaces itself at SIGHUP": {`
			$M server --listen $FREE --data-dir d &
			nohup $M host --servers $FREE --state-dir h >log 2>&1 & await log joined; kill -HUP $!
			until [ $(grep -c joined: log) = 2 ]; do sleep 0.1; done; kill $!; wait $!; echo $?`,
			"0"},
		"programs have the timer slack of the agent's launcher, also after SIGHUP": {`
			$M server --listen $FREE --data-dir d & export MUSTER_SERVERS=$FREE; echo 70000 >/proc/self/timerslack_ns
			slack() { $M world create $1 --procs 1 --cwd $PWD -- sh -c "cat /proc/self/timerslack_ns >$1" >&2; await $1 .; cat $1; }
			$M host --state-dir h >log 2>&1 & slack before; kill -HUP $!
			until [ $(grep -c joined: log) = 2 ]; do sleep 0.1; done; slack after; kill $!; wait $!`,
			"70000 70000"},
		"an agent with --world under nohup logs that it ignores SIGHUP": {`
			$M server --listen $FREE --data-dir d &
			nohup $M host --servers $FREE --state-dir h --world w >log 2>&1 & await log 'SIGHUP will not upgrade'
			await log joined; kill $!; wait $!; echo $?`,
			"0"},
		"a reader that has paused does not prevent the end": {`
			mkfifo out; exec 3<>out; $M run -- sh -c 'yes & sleep 1; echo up >up; wait' >out 2>&1 & await up .; kill $!; wait $!; echo $?`,
			"143"},
		"a reader that has gone ends the job, also after a full disk": {`
			$M run -- sh -c 'while echo lost >&2; do sleep 0.1; done' 2> >(head -1 >/dev/null); echo $?
			$M run -- sh -c 'echo lost >&2; while sleep 0.1; do echo x; done' 2>/dev/full | true; echo ${PIPESTATUS[0]}`,
			"141 141"},
		"a terminal passes the end of the input, and all output to a slow reader": {`
			printf abc | $M run --tty -- sh -c 'cat >in' >/dev/null; cat in; echo
			$M run --tty -- sh -c 'head -c 64000 /dev/zero; sleep 0.3; head -c 2000 /dev/zero; echo up >up' </dev/null | (await up .; sleep 3; wc -c)`,
			"abc 66000"},
		"each attempt reads the terminal": {`
			(await 1 .; echo one; await 2 .; echo two; await got two) |
				$M run --tty --restart all --backoff 0s -- sh -c 'echo up >$MUSTER_ATTEMPT; read x; echo $x >>got; [ $x = two ]' >/dev/null; cat got`,
			"one two"},
		"each attempt has a port and a bounded log": {`
			$M run --log-dir L --log-bytes 1000 --restart all --backoff 0s -- sh -c \
				'echo $MASTER_PORT >>ports; [ $MUSTER_ATTEMPT = 2 ] || { seq 500; until [ -s L/0.log ]; do sleep 0.05; done; echo last; exit 1; }' >/dev/null
			sort -u ports | wc -l; LC_ALL=C ls L`,
			"2 0.1.log 0.1.log.1 0.log"},
		"a port that was requested is given to no other job": {`
			port=${FREE#*:}; $M run --master-port $port -- sh -c "$rank" & await up .
			$M run --port-range $port -- true 2>&1 | grep -c -m1 "no port of"; touch saved; wait`,
			"1"},
		"nothing is left after SIGKILL": {`
			mkdir tmp; TMPDIR=tmp $M run -- sh -c "$rank" & await up .; ls tmp | wc -l
			kill -KILL $!; wait $!; touch saved; while [ "$(ls tmp)" ]; do sleep 0.1; done`,
			"1"},
	} {
		t.Run(name, func(t *testing.T) {
			free, err := scratch.FreeAddresses(1)
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
			defer cancel()
			var log strings.Builder
			cmd := exec.CommandContext(ctx, "bash", "-c", launcherPrelude+test.script)
			cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "M="+Binary(t), "FREE="+free[0])
			cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = &log, local.Attributes(), time.Second
			out, err := cmd.Output()
			require.NoError(t, ctx.Err(), "%s%s", out, &log)
			require.Equal(t, test.want, strings.Join(strings.Fields(string(out)), " "), "%v: %s", err, &log)
		})
	}
}
