package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestUnixLogin_WhatEachPartyCanDo holds the table in the security guide. Jobs run on the machine
// worker, which may not vouch, and people log in on the login node gate.
func TestUnixLogin_WhatEachPartyCanDo(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	worker, gate := newLabMachine(t, c), newLabMachine(t, c)
	invite := func(name string, flags ...string) string {
		path := filepath.Join(t.TempDir(), "invitation")
		text := c.must(append([]string{"access", "add", name, "--role", "host"}, flags...)...)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	refuses := func(user, script, text string) { t.Helper(); gate.awaitRefusal(user, script, text) }
	c.must("access", "group", "leads", "--role", "operator", "--team", "lab")
	c.must("access", "group", "research", "--role", "user", "--team", "lab")
	c.must("access", "group", "audio", "--role", "user", "--team", "audio")
	const groups = "research:x:43100:ann,bob\nleads:x:43101:bob\n"
	gate.setGroups(groups)
	worker.host("worker", "--login", invite("worker"))
	gate.agent("gate", "--login-node", "--login", invite("gate", "--team", "lab", "--logins"))
	gate.awaitLogin("ann")

	// A user acts as herself, within the rule.
	require.Equal(t, "You are ann, a user of team lab with the Unix user ann.\nHost gate vouches for you, as a member of the Unix group research.",
		gate.mustAs("ann", "USER=bob LOGNAME=bob muster whoami"))
	require.Equal(t, "ann", gate.mustAs("ann", `sbatch -Q --wait -o out --wrap "id -un" && cat out`))
	gate.mustAs("bob", "muster submit --name of-bob -- sleep 600")
	refuses("ann", "muster cancel of-bob", "it belongs to bob")
	refuses("ann", "muster access add friend --role user", "cannot invite friend")
	refuses("eve", "muster jobs", "none of your Unix groups has access")
	c.shows(`(?s)ann +user +lab .* gate +ann +used.*gate +host +lab .* vouches.*leads +operator +lab\nresearch +user +lab`, "access", "list")
	require.Contains(t, c.must("watch", "--access", "--from", "1", "--timeout", "1s"), "ann has logged in on gate through the Unix group research")

	// Even as an operator, a user gets no lasting credential.
	refuses("bob", "muster access add friend --role user", "a Unix login cannot create invitations or tokens")
	refuses("bob", "muster access add friend --role user --lasting", "a Unix login cannot create invitations or tokens")

	// A host without the right runs jobs, as above, and vouches for nobody.
	worker.awaitSocket(false)
	plain, err := client.New(client.Config{Servers: strings.Split(c.Addresses(), ","), Token: c.must("access", "add", "plain", "--role", "host", "--lasting")})
	require.NoError(t, err)
	defer plain.Close()
	_, err = plain.Cluster().Vouch(t.Context(), &musterv1.VouchRequest{UnixUser: "ann", Groups: []string{"research"}})
	require.ErrorContains(t, err, "cannot vouch for a Unix user")

	// Root on a vouching host decides about its groups, so eve's job runs where she is in none. But
	// a team's host does not vouch into another team, and no host for an administrator.
	gate.setGroups(groups + "audio:x:43102:eve\n")
	refuses("eve", "muster jobs", "this host serves only team lab")
	c.must("access", "add", "boss", "--role", "operator", "--unix-user", "eve")
	gate.setGroups("research:x:43100:ann,bob,eve,daemon\nleads:x:43101:bob\n")
	refuses("eve", "muster jobs", "its identity boss is an administrator")
	c.must("access", "add", "boss", "--role", "operator", "--no-unix-user")
	gate.awaitLogin("eve")
	require.Equal(t, "eve", gate.mustAs("eve", `sbatch -Q --wait -o out --wrap "id -un" && cat out`))

	// Root can give a system account an ordinary id on its own machine, but not on the others.
	passwd, err := os.ReadFile(filepath.Join(gate.dir, "passwd"))
	require.NoError(t, err)
	ordinary := strings.Replace(string(passwd), "daemon:x:430:", "daemon:x:43005:", 1)
	require.NoError(t, os.WriteFile(filepath.Join(gate.dir, "passwd"), []byte(ordinary), 0o644))
	gate.awaitLogin("daemon")
	gate.mustAs("daemon", "cd /; muster submit --name of-daemon -- true")
	c.shows("daemon is a system user", "explain", "of-daemon")

	// A team's operator revokes, and does nothing else that concerns logins.
	olga := "MUSTER_SERVERS=" + c.Addresses() + " MUSTER_TOKEN=" + c.must("access", "add", "olga", "--role", "operator", "--team", "lab", "--lasting")
	refuses("eve", olga+" muster access group users --role user --team lab", "cannot change a group rule")
	refuses("eve", olga+" muster access group research --remove", "cannot change a group rule")
	refuses("eve", olga+" muster access add desk --role host --logins", "cannot grant --logins")
	refuses("eve", olga+" muster access add gate --role host", "cannot invite gate again")
	gate.mustAs("eve", olga+" muster access revoke ann")
	refuses("eve", olga+" muster access add ann --role user --unix-user ann", "cannot set a Unix user")
	gate.mustAs("eve", olga+" muster access add ann --role user")
	refuses("ann", "muster jobs", "ann was revoked by olga; ask an administrator to run")
	c.shows(`ann +ann +revoked by olga`, "access", "group")

	// An administrator lifts the bar, and withdraws the right and the rule. No agent restarts.
	c.must("access", "add", "ann", "--role", "user", "--team", "lab", "--unix-user", "ann")
	gate.awaitLogin("ann")
	c.must("access", "group", "research", "--remove")
	refuses("ann", "muster jobs", "none of your Unix groups has access")
	invite("gate", "--no-logins")
	gate.awaitSocket(false)
	c.must("cancel", "of-bob")
}
