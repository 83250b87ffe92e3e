package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// These tests hold the two tables on reading and on accounts in the guide to teams, with real Unix
// users.

// withToken returns the prefix of a script whose commands use a new identity.
func (m *labMachine) withToken(name string, flags ...string) string {
	token := strings.TrimSpace(m.must(append([]string{"access", "add", name, "--lasting"}, flags...)...))
	return fmt.Sprintf("export MUSTER_NO_UNIX_LOGIN=1 MUSTER_SERVERS=%s MUSTER_TOKEN=%s; ", m.Addresses(), token)
}

func TestDefaults_WhoReadsAJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	lab := newLabMachine(t, New(t, patientHosts...))
	lab.host("a")
	lab.must("access", "group", "research", "--role", "user", "--team", "lab")
	lab.awaitLogin("ann")
	lab.awaitLogin("bob")
	const token = "hf_0123456789abcdefghij"
	lab.mustAs("ann", `export HF_TOKEN=`+token+` KEYBOARD=qwertyuiopasdfghjkl KEY_FILE=/a/long/path/to/a/key
		printf '#!/bin/sh\necho xyzzy $HF_TOKEN $KEYBOARD $KEY_FILE; exit 3' >job.sh
		muster submit --wait --name plain --env V=xyzzy job.sh xyzzy
		muster submit --wait --name closed --private job.sh
		sbatch --wait -J batch -n 2 -o out job.sh xyzzy; muster submit --name later --after plain -- true; true`)
	const reads = `for job in plain closed 3; do muster logs $job; muster explain $job; muster world get $job -o json
		muster world history $job; done; muster explain later; muster jobs --all --since 1h -o json; scontrol show job 3; muster hosts a; true`
	const whole = "xyzzy " + token + " qwertyuiopasdfghjkl /a/long/path/to/a/key"
	require.Contains(t, lab.mustAs("ann", reads), whole)
	require.Contains(t, lab.mustAs("ann", "muster jobs --since 1h -o json"), "exited with code 3: "+whole)
	require.Equal(t, whole, lab.mustAs("ann", "tail -n 1 out"))

	monitor, operator := lab.withToken("prometheus", "--role", "reader"), lab.withToken("olga", "--role", "operator", "--team", "lab")
	for who, script := range map[string]string{"bob": reads, "eve": monitor + reads, "daemon": operator + reads} {
		seen := lab.mustAs(who, script)
		require.NotContains(t, seen, "xyzzy", who)
		require.Contains(t, seen, "exited with code 3", who)
	}
	lab.awaitRefusal("bob", "muster logs plain", "muster team set lab --share-output")
	require.Equal(t, "batch 2", lab.mustAs("bob", "squeue -h -t all -j 3 -o '%j %C'"))
	masked := strings.Replace(whole, token, "***", 1)
	require.Equal(t, masked, lab.must("logs", "plain/0"))
	require.NotContains(t, lab.must("explain", "plain")+lab.must("jobs", "--all", "--since", "1h", "-o", "json"), token)

	lab.must("team", "set", "lab", "--share-output")
	require.Equal(t, masked, lab.mustAs("bob", "muster logs plain/0"))
	require.Contains(t, lab.mustAs("bob", "muster world get plain"), "V=xyzzy")
	require.NotContains(t, lab.mustAs("bob", reads), token)
	lab.awaitRefusal("bob", "muster logs closed", "it is private")
	require.NotContains(t, lab.mustAs("eve", monitor+reads), "xyzzy")
	require.Equal(t, whole, lab.mustAs("ann", "muster logs plain/0"))

	lab.must("team", "set", "lab", "--share-output=false")
	lab.awaitRefusal("bob", "muster logs plain", "only its owner ann")
}

func TestDefaults_EachOwnerHasAnAccount(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	lab := newLabMachine(t, New(t, patientHosts...))
	need.Command(t, "run it where all user IDs exist", "setpriv", "--reuid=2100000000", "true")
	flags := []string{"--upload-dir", lab.dir}
	lab.host("a", flags...)
	lab.host("b", flags...)
	lab.host("shared", append(flags, "--separate-owners=false")...)
	public := filepath.Join(lab.dir, "public")
	require.NoError(t, os.Mkdir(public, 0o755))
	require.NoError(t, os.Chmod(public, os.ModeSticky|0o777))
	cd := "cd " + public + "; "
	vera := cd + lab.withToken("vera", "--role", "user", "--team", "vision")
	otto := cd + lab.withToken("otto", "--role", "operator", "--team", "audio")
	admin := cd + lab.withToken("admin", "--role", "operator")
	ann := cd + lab.withToken("ann", "--role", "user", "--team", "vision", "--unix-user", "ann")
	account := func(who, submit string) []string {
		t.Helper()
		out := lab.mustAs("eve", who+submit+` -- sh -c 'test -w "$HOME" && echo $(id -u) $(id -g) $USER' 2>/dev/null | sed 's/.*] //'`)
		return strings.Fields(out)
	}

	ofVera := account(vera, "muster submit --wait --hosts a")
	require.Regexp(t, `^210\d{7}$`, ofVera[0])
	require.Equal(t, []string{ofVera[0], "43004", "muster-" + ofVera[0]}, ofVera)
	require.Equal(t, ofVera, account(vera, "muster submit --wait --hosts b --array 0"))
	require.Equal(t, ofVera, account(vera, "muster submit --wait --hosts b --upload $(mktemp -d -p .)"))
	require.Equal(t, ofVera[0], lab.mustAs("eve", vera+"sbatch -W -w a -o batch --wrap 'id -u' >/dev/null; cat batch"))
	require.NotEqual(t, ofVera[0], account(otto, "muster submit --wait --hosts a")[0])
	require.Equal(t, "43004", account(admin, "muster submit --wait --hosts a")[0])
	require.Equal(t, "43001", account(ann, "muster submit --wait --hosts a")[0])
	require.Equal(t, "43004", account(vera, "muster submit --wait --hosts shared")[0], "the upgrade step")

	lab.mustAs("eve", vera+`KEY=xyzzy muster submit --hosts a --secret-env KEY -- sh -c 'echo $$ >pid; exec sleep 600'
		until [ -s pid ]; do sleep 0.1; done`)
	lab.awaitRefusal("eve", otto+"muster submit --wait --hosts a -- cat /proc/$(cat pid)/environ", "Permission denied")

	// The account cannot write beside the script, which has changed since.
	lab.mustAs("eve", vera+`mkdir -m 755 own; echo beside >own/data; echo above >top
		echo 'cd $(dirname $0)/..; echo first $(cat own/data top) $(mkdir lost 2>/dev/null || echo read-only)' >own/job.sh
		muster submit --hold --name pinned --hosts a own/job.sh; echo 'echo second' >own/job.sh; muster release pinned; muster wait pinned`)
	require.Equal(t, "first beside above read-only", lab.mustAs("eve", vera+"muster logs pinned/0"))
}
