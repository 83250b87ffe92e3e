package process

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// person returns a user with a login of a team.
func (p *batchPool) person(t *testing.T, name, team string) *batchUser {
	t.Helper()
	u := p.user(t)
	token := u.must("access", "add", name, "--role", "operator", "--team", team, "--lasting")
	u.env = append(u.env, "MUSTER_TOKEN="+strings.TrimSpace(token))
	return u
}

// awaitOutput waits until a script prints what matches a pattern.
func (u *batchUser) awaitOutput(pattern, script string) {
	u.t.Helper()
	require.EventuallyWithT(u.t, func(t *assert.CollectT) {
		_, out, errs := u.try(script)
		assert.Regexp(t, pattern, out, errs)
	}, patience, 100*time.Millisecond, script)
}

func TestTeams_ThePoolIsVisibleWithoutDetails(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	ann, bob := p.person(t, "vera", "vision"), p.person(t, "bob", "audio")
	const options, script = "-J xyzzy --comment xyzzy -A xyzzy -q xyzzy -o xyzzy%a -t 10 ", "#!/bin/sh\nexec sleep 600 # xyzzy"
	failed := ann.sbatch(options, "#!/bin/sh\nexit 7")
	ann.try("muster wait " + failed)
	runs := ann.sbatch(options+"--gres gpu:2 -c 3", script)
	array := ann.sbatch(options+"--gres gpu:1 --array 0-9", script)
	ann.awaitOutput(`^3\n$`, "squeue -h -t R | wc -l")
	after := ann.sbatch(options+"-d afterok:"+runs, script)
	held := ann.sbatch(options+"--hold", script)
	ann.sh("muster hold --reason xyzzy " + held)
	require.Empty(t, bob.sh("squeue -h"), "other teams are hidden by default")

	p.must("cluster", "set", "visibility=pool")
	want := fmt.Sprintf(`^%s vera R 10:00 gres:gpu:2 3 all None\n%s vera R 10:00 gres:gpu:2 2 all None\n%[2]s vera PD 10:00 gres:gpu:1 1 all \w+\n`+
		`%s vera PD 10:00 N/A 1 all Dependency\n%s vera PD 10:00 N/A 1 all JobHeldUser\n$`, runs, array, after, held)
	bob.awaitOutput(want, "squeue -h -S i -o '%i %u %t %l %b %C %P %r'")
	require.Equal(t, "FAILED 0", bob.sh("squeue -h -t all -j "+failed+" -O state,exit_code | xargs"))
	require.Regexp(t, `(?s)JobName=\(hidden\).*JobState=RUNNING.*NodeList=`+batchHostPrefix, bob.sh("scontrol show job "+runs))
	require.Regexp(t, `#`+runs+` +vera +Live +2 `, bob.sh("muster jobs --all"))
	require.Regexp(t, `(?s)vera 4.*#`+array+`.* vera +vision`, bob.sh("muster queue"))
	require.Regexp(t, `#`+runs+`\[0\].* vera `, bob.sh("muster hosts"))
	for _, line := range []string{
		"squeue -t all -o %all", "squeue -t all --json", "scontrol show job -d", "scontrol show job --json", "sacct -a -o ALL", "sinfo -o %all",
		"muster jobs --all -o json", "muster jobs --all -o csv", "muster queue -o json", "muster hosts -o json",
	} {
		require.NotContains(t, bob.sh(line), "xyzzy", line)
	}
	for _, filter := range []string{"-n xyzzy", "-n '(hidden)'", "-A xyzzy", "-q xyzzy", "-q normal", "--me"} {
		require.Empty(t, bob.sh("squeue -h "+filter), filter)
	}

	// Commands that act on a selection neither reach those jobs, nor fail because of them.
	own := bob.sbatch("--gres gpu:4", script)
	bob.sh("scancel -u vera && scancel -t pending")
	bob.try("scontrol release " + held + "; scontrol hold " + after + "; scancel " + runs)
	bob.awaitOutput("^CANCELLED\n$", "squeue -h -t all -o %T -j "+own)
	bob.awaitOutput(want, "squeue -h -S i -o '%i %u %t %l %b %C %P %r'")
}

func TestTeams_AnAllowanceEndsAtItsDeadline(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	ann, bob := p.person(t, "ann", "lab"), p.person(t, "bob", "lab")
	refuses := func(u *batchUser, line, text string) {
		t.Helper()
		code, _, errs := u.try(line)
		require.NotZero(t, code, line)
		require.Contains(t, errs, text)
	}
	p.must("team", "set", "lab", "--max-gpus-per-user", "1")
	refuses(bob, "muster team allow lab bob --max-gpus 4 --for 1h", "cannot change the limits")
	for flags, text := range map[string]string{
		"bob --for 1h": "specify what to allow", "bob --max-gpus 2": "specify when", "bob --remove --for 1h": "omit",
		"bop --max-gpus 2 --for 1h": "has no user bop", "bob --remove": "has no allowance",
	} {
		refuses(p.user(t), "muster team allow lab "+flags, text)
	}

	p.must("team", "allow", "lab", "bob", "--max-gpus", "3", "--priority", "10", "--for", "7d")
	require.Regexp(t, `lab +bob +3 +10 +20\d\d-`, ann.sh("muster team list"))
	refuses(ann, "muster submit --procs 2 --gpus 1 -- true", "each user of team lab may hold 1")
	refuses(ann, "sbatch --test-only --gres gpu:2 --wrap true", "each user of team lab may hold 1")
	bob.sh("muster submit --name paper --procs 3 --gpus 1 --priority 10 -- sleep 600 && muster world wait paper --for live")
	batch := bob.sbatch("--gres gpu:2 -J more", "#!/bin/sh\necho ran")
	bob.sh("muster world update " + batch + " --priority 7")
	require.Equal(t, "7 QOSMaxGRESPerUser", bob.sh("squeue -h -o '%Q %r' -j "+batch))

	p.must("team", "allow", "lab", "bob", "--max-gpus", "3", "--priority", "10", "--for", "1s")
	bob.awaitOutput("^0 QOSMaxGRESPerUser\n$", "squeue -h -o '%Q %r' -j "+batch)
	require.NotContains(t, ann.sh("muster team list"), "bob")
	require.Contains(t, bob.sh("muster queue"), "it needs 2 GPUs, and each user of team lab may hold 1")
	require.Regexp(t, `Status: +Live`, bob.sh("muster world get paper"))
	refuses(bob, "muster submit --priority 1 -- true", "cannot set a priority above 0")

	p.must("team", "allow", "lab", "bob", "--max-gpus", "2", "--for", "1h")
	bob.sh("muster cancel paper && muster wait " + batch)
	p.must("team", "allow", "lab", "bob", "--remove")
	refuses(bob, "muster again "+batch, "each user of team lab may hold 1")
}
