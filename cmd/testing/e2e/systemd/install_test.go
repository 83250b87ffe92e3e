package systemd

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const guide = "../../../../deploy/docs/guides/install.md"

var example = regexp.MustCompile("(?s)```sh example\n(# On n1.*?)```")

// configure makes the edits that the guide leaves to the reader. The one machine stands in for
// three, and a long lease keeps slow emulation from losing its host.
const configure = `
sed -i '/- n[23]=/d; s/n1=.*:/n1=127.0.0.1:/' /etc/muster/server.yaml
printf '%s: 10m\n' lease delivery-timeout >>/etc/muster/server.yaml
sed -i 's/^HOST_FLAGS=/&"--slots 8 --label partition=gpu"/' /etc/muster/host.env`

// install runs the examples of the guide as n1, and then adds two users.
func (m machine) install() {
	page, err := os.ReadFile(guide)
	require.NoError(m.t, err)
	m.run("tar -xf /dev/vdb")
	for _, block := range example.FindAllStringSubmatch(string(page), -1) {
		script := block[1]
		switch {
		case strings.Contains(script, "install.sh"):
			m.run(script + configure)
		// The guide lets the reader wait for these two.
		case strings.Contains(script, "muster status"), strings.Contains(script, "test -e"):
			m.await(script)
		default:
			m.run("scp() { :; }\n" + script)
		}
	}
	for _, user := range []string{"ann", "bob"} {
		m.run(fmt.Sprintf(`user=%s
			useradd --create-home --groups users --key HOME_MODE=0700 $user
			muster access add $user@example.org --role user --team $user --unix-user $user |
				install -o $user -m 600 /dev/stdin /home/$user/invitation`, user))
		m.run(as(user, "muster login invitation"))
	}
}

func TestInstall_GivesASecuredClusterThatEnforcesLimits(t *testing.T) {
	m := installed(t)
	require.Equal(t, "cgroup2fs", m.run("stat -f -c %T /sys/fs/cgroup"))
	require.Equal(t, "enabled\nenabled", m.run("systemctl is-enabled muster-server muster-host"))
	require.Equal(t, "muster", m.run("ps -o user= $(systemctl show muster-server -P MainPID)"))
	require.Regexp(t, `\nn1 .* enforced`, m.run("muster hosts"))
	require.Contains(t, m.run("muster logs hello"), "hello from 2")
	m.run("test ! -e /etc/muster/host.invitation")
	require.Equal(t, "gpu", m.run("/usr/local/bin/sinfo --noheader --format %R"))
	require.Regexp(t, `\nlab .* 12h`, m.run("muster team list"))

	out, ok := m.try(as("muster-jobs", "muster world list"))
	require.False(t, ok, "a caller without a login gets: %s", out)
	require.Contains(t, out, "muster login")
}
