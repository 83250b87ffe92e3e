package systemd

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const guide = "../../../../deploy/docs/guides/install.md"

var example = regexp.MustCompile("(?s)```sh example\n(# (?:On|With the package, on) n1.*?)```")

// The one machine stands in for three, and a long lease keeps slow emulation from losing its host.
const (
	setUpServer = "muster setup server --peers n1=127.0.0.1 -- --lease 10m --delivery-timeout 10m"
	setUpHost   = "muster setup host -- --slots 8 --label partition=gpu"
)

const installPackage = "dpkg --install muster_*.deb"

// examples returns the scripts of the guide that run on n1.
func (m machine) examples() (scripts []string) {
	page, err := os.ReadFile(guide)
	require.NoError(m.t, err)
	for _, block := range example.FindAllStringSubmatch(string(page), -1) {
		scripts = append(scripts, block[1])
	}
	return scripts
}

// install runs the examples of the guide as n1, with the package, and then adds two users.
func (m machine) install() {
	m.run("tar -xf /dev/vdb")
	for _, script := range m.examples() {
		switch {
		case strings.Contains(script, "install.sh"): // the alternative to the package
		case strings.Contains(script, installPackage):
			m.run(script)
			m.requireUnits("disabled inactive")
		case strings.Contains(script, "muster setup server"):
			require.Contains(m.t, m.run(setUpServer), "muster status")
		case strings.Contains(script, "muster setup host"):
			require.Contains(m.t, m.run(setUpHost), "Logged in as pool/n1.")
		case strings.Contains(script, "muster status"): // The guide lets the reader wait for it.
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

// requireUnits requires both services to be in a state such as "enabled active".
func (m machine) requireUnits(state string) {
	m.t.Helper()
	out := m.run("for unit in muster-server muster-host; do echo $(systemctl is-enabled $unit) $(systemctl is-active $unit); done")
	require.Equal(m.t, state+"\n"+state, out)
}

func TestInstall_GivesASecuredClusterThatEnforcesLimits(t *testing.T) {
	m := installed(t)
	require.Equal(t, "cgroup2fs", m.run("stat -f -c %T /sys/fs/cgroup"))
	m.requireUnits("enabled active")
	require.Equal(t, "muster 600", m.run("stat -c '%U %a' /var/lib/muster/secret"))
	m.run("cd /usr/share/muster; grep -q hashicorp/raft@ THIRD_PARTY_NOTICES; test -s proto/muster/v1/member.proto")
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

func TestSetup_CanBeRepeated(t *testing.T) {
	m := installed(t)
	const state = "cat /etc/muster/* /var/lib/muster/secret /var/lib/muster-host/token | cksum; systemctl show -P MainPID muster-server muster-host"
	before := m.run(state)
	require.Contains(t, m.run(setUpServer), "Kept /etc/muster/server.yaml.")
	require.Contains(t, m.run(setUpHost), "Kept the token of pool/n1.")
	for script, reason := range map[string]string{
		setUpHost + " --no-exec":                                     "--force",
		"muster setup server --force --node n2 --peers n2=127.0.0.1": "failed its check",
	} {
		out, ok := m.try(script)
		require.False(t, ok, out)
		require.Contains(t, out, reason)
	}
	require.Equal(t, before, m.run(state))
}

// The test moves the machine from the package to the archive, and back.
func TestPackage_RemovalKeepsTheData(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	m.run("dpkg --purge muster; test ! -e /usr/bin/muster; test ! -e /proc/" + r.pid)
	require.Empty(t, m.run("pgrep -x muster || true; find /etc/systemd -name 'muster-*.service'"))

	scripts := m.examples()
	m.run(scripts[slices.IndexFunc(scripts, func(script string) bool { return strings.Contains(script, "install.sh") })])
	m.requireUnits("disabled inactive")
	m.run("muster setup server")
	const check = `: "a  b" '$HOME' \\ %i \` + "`"
	m.run("muster setup host --force -- --check " + quote(check))
	require.Contains(t, m.run("cat /proc/"+m.agent("MainPID")+"/cmdline"), "\x00--check\x00"+check+"\x00", "systemd unquotes the flags")
	require.Contains(t, m.run("muster logs hello"), "hello from 2")

	refusal, ok := m.try(installPackage)
	require.False(t, ok, refusal)
	remedy := regexp.MustCompile(`(?m)^  (systemctl|rm|ln) .*`).FindAllString(refusal, -1)
	require.Len(t, remedy, 3, refusal)
	m.run(strings.Join(remedy, "\n"))
	m.run(installPackage + "; /usr/local/bin/sinfo --version")
	m.run("muster setup server")
	m.run(strings.Replace(setUpHost, " -- ", " --force -- ", 1))
	m.run(as("ann", "muster submit --wait --needs limits -- true"))
}
