package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestPeople_PrivateJobs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newPeoplePool(t)
	p.host(t, "a", []string{"ann"})
	ann, olga := p.add(t, "ann", "--role", "user", "--unix-user", "ann"), p.add(t, "olga", "--role", "operator")
	const file = "name: rl\nprivate: yes\ncommand: echo xyzzy; exit 3\nroles: {a: {}, b: {}}\n"
	require.NoError(t, os.WriteFile(filepath.Join(p.public, "job.yaml"), []byte(file), 0o644))
	ann.refused(t, "xyzzy", "submit", "--wait", "-f", "job.yaml")
	ann.refused(t, "xyzzy", "submit", "--wait", "--private", "--name", "sweep", "--array", "0-1", "--after-any", "rl", "--", "ls", "xyzzy")
	ann.refused(t, "xyzzy", "submit", "--wait", "--private", "--name", "missing", "--", "/xyzzy")
	require.Regexp(t, `^private-\d+`, ann.must(t, "submit", "--private", "--", "sh", "xyzzy.sh"))
	ann.must(t, "submit", "--private", "--name", "runs", "--env", "A=xyzzy", "--", "sh", "-c", "echo $A; exec sleep 600")
	p.wait(t, 0, "runs", "live")
	p.shows("xyzzy", "logs", "runs")
	olga.must(t, "world", "label", "runs", "seen=yes")

	ann = p.add(t, "ann", "--role", "user", "--unix-user", "ann") // with a Unix user, a new token is as good
	for line, othersGet := range map[string]string{
		"logs runs": "it is private; ask its owner ann", "logs sweep": "it is private", "logs rl": "it is private",
		"world get runs": "(private)", "explain missing": "the reason is private", "job get rl": "exited with code 3",
		"jobs --all --since 1h -o json": "(private)", "exec runs -- printenv A": "only its owner",
	} {
		require.Contains(t, ann.must(t, strings.Fields(line)...), "xyzzy", line)
		_, out, errs := olga.muster(t, strings.Fields(line)...)
		require.Contains(t, out+errs, othersGet, line)
		require.NotContains(t, out+errs, "xyzzy", line)
	}
	ann.must(t, "again", "rl")
	olga.refused(t, "it is private", "logs", "rl", "-f")
	olga.must(t, "cancel", "runs")
}
