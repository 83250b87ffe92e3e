package systemd

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// preamble precedes each script. Commands get more than their usual time, but less than patience,
// so that they can report what they have waited for.
var preamble = fmt.Sprintf(`muster() { command muster --timeout %v "$@"; }; `, patience-time.Minute)

// A machine is the guest as one test uses it.
type machine struct{ t *testing.T }

// installed returns the machine, which runs a server and a host. The users ann and bob are logged
// in, each with a team of their own, and root is the administrator.
func installed(t *testing.T) machine {
	t.Cleanup(func() {
		if t.Failed() {
			text, _ := os.ReadFile(*journal)
			t.Logf("the journal, also in %s:\n%s", *journal, text)
		}
	})
	m := machine{t}
	if shared == nil {
		var err error
		shared, err = powerOn()
		require.NoError(t, err)
		_, _, err = shared.answer()
		require.NoError(t, err, "the boot")
		m.install()
	}
	m.run("echo " + quote("=== "+t.Name()) + " | systemd-cat -t test")
	return m
}

// try runs a script as root, in "bash -euo pipefail". out has both of its streams.
func (m machine) try(script string) (out string, ok bool) {
	m.t.Helper()
	out, ok, err := shared.call(preamble + script)
	require.NoError(m.t, err, script)
	return out, ok
}

// run runs a script that must succeed.
func (m machine) run(script string) string {
	m.t.Helper()
	out, ok := m.try(script)
	require.True(m.t, ok, "this script has failed:\n%s\n%s", script, out)
	return out
}

// await polls until a script succeeds.
func (m machine) await(script string) string {
	m.t.Helper()
	for start := time.Now(); ; time.Sleep(time.Second / 4) {
		out, ok := m.try(script)
		if ok {
			return out
		}
		require.Less(m.t, time.Since(start), patience, "this script still fails:\n%s\n%s", script, out)
	}
}

// agent returns a property of the agent's unit, such as MainPID.
func (m machine) agent(property string) string {
	m.t.Helper()
	return m.run("systemctl show muster-host --value --property " + property)
}

// as wraps a script so that it runs as a user, in their home directory.
func as(user, script string) string {
	return fmt.Sprintf("cd ~%s; setpriv --reuid %[1]s --regid %[1]s --init-groups --reset-env bash -euo pipefail -c %s",
		user, quote(preamble+script))
}

func quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
