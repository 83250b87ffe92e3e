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

var example = regexp.MustCompile("(?s)```sh example\n(.*?)```")

// The one machine stands in for three, and a long lease keeps slow emulation from losing its host.
const (
	setUpServer = "muster setup server --peers n1=127.0.0.1 -- --lease 10m --delivery-timeout 10m"
	setUpHost   = "muster setup host -- --label partition=gpu --slots 8"
)

var onOneMachine = strings.NewReplacer(
	"muster setup server --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3", setUpServer,
	"muster setup host -- --label partition=gpu", setUpHost,
	"do scp ", "do : scp ",
	"do ssh ", "do : ssh ",
)

const installPackage = "dpkg --install muster_*.deb"

// The first lines of the examples that need GPUs. install runs all others.
const (
	asCarol  = "# As carol, in her home directory, on n1:"
	withGPUs = "# With GPUs, on n1:"
)

// examples returns all scripts of the guide.
func (m machine) examples() (scripts []string) {
	page, err := os.ReadFile(guide)
	require.NoError(m.t, err)
	for _, block := range example.FindAllStringSubmatch(string(page), -1) {
		scripts = append(scripts, onOneMachine.Replace(block[1]))
	}
	require.Len(m.t, scripts, strings.Count(string(page), "```")/2, "each block is an example")
	return scripts
}

// example returns the only script of the guide that has a text.
func (m machine) example(text string) string {
	scripts := slices.DeleteFunc(m.examples(), func(script string) bool { return !strings.Contains(script, text) })
	require.Len(m.t, scripts, 1, text)
	return scripts[0]
}

// install runs the examples of the guide as n1, with the package, and then adds two users.
func (m machine) install() {
	require.Equal(m.t, "root /root 700", m.run(`echo $(id -un) $PWD $(stat -c %a .)`), "the user and the directory that the guide names")
	m.run("tar -xf /dev/vdb")
	for _, script := range m.examples() {
		switch {
		case strings.HasPrefix(script, asCarol), strings.HasPrefix(script, withGPUs):
		case strings.Contains(script, "install.sh"): // the alternative to the package
		case strings.Contains(script, installPackage):
			m.run(script)
			m.requireUnits("disabled inactive")
		case strings.Contains(script, setUpServer):
			require.Contains(m.t, m.run(script), "muster status")
		case strings.Contains(script, setUpHost):
			require.Contains(m.t, m.run(script), "Logged in as pool/n1.")
		case strings.Contains(script, "muster status"): // The guide lets the reader wait for it.
			m.await(script)
		default:
			m.run(script)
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
	require.False(t, ok, "the shared account gets: %s", out)
	require.Contains(t, out, "share this account")
}

// addStudent creates an account in the guide's group, which is all that the guide asks for.
func (m machine) addStudent(user string) {
	m.run("groupadd --force research; useradd --create-home --groups research --key HOME_MODE=0700 " + user)
}

func TestInstall_StudentsNeedOnlyTheirAccounts(t *testing.T) {
	m := installed(t)
	m.addStudent("dana")
	m.addStudent("emil")
	m.await(as("dana", "muster whoami"))
	const sbatch = "sbatch --mem 256M " // the guest is too small for the team's default
	m.run(as("dana", sbatch+`--wait --output outer --wrap '`+sbatch+`--output inner --wrap "id -un"' || { cat outer; false; }`))
	require.Equal(t, "dana", m.await("grep . ~dana/inner"))

	danas := m.run(as("dana", sbatch+"--parsable --wrap 'sleep 1000'"))
	m.run(as("ann", "muster submit --name private-name -- sleep 1000")) // ann is in another team
	queue := m.run(as("emil", "squeue --noheader --format '%u %P'"))
	require.Contains(t, queue, "dana gpu")
	require.Contains(t, queue, "ann")
	require.NotContains(t, m.run(as("emil", "muster jobs --all")), "private-name")
	out, ok := m.try(as("emil", "scancel "+danas))
	require.False(t, ok, out)
	m.run(as("dana", "scancel "+danas))
	m.run(as("ann", "muster cancel private-name"))

	const joins = "journalctl --unit muster-host | grep --count 'host: joined'"
	for _, fault := range []string{"systemctl kill --kill-who main --signal KILL muster-host", "systemctl reload muster-host"} {
		earlierJoins := m.run(joins)
		m.run(fault)
		m.await(fmt.Sprintf("test $(%s) -gt %s", joins, earlierJoins)) // else the old agent might answer
		require.Contains(t, m.await(as("emil", "muster whoami")), "emil")
	}

	// The same machine becomes a login node.
	t.Cleanup(func() {
		m.run("systemctl stop muster-host")
		m.run(strings.Replace(setUpHost, " -- ", " --force -- ", 1))
	})
	m.run("systemctl stop muster-host")
	require.Contains(t, m.run("muster setup host --force -- --login-node"), "muster whoami")
	require.Contains(t, m.await(as("emil", "muster whoami")), "emil")
	m.await("systemctl show -P StatusText muster-host | grep 'login node; serving'")
}

func TestInstall_TheChecksCanBeRepeated(t *testing.T) {
	m := installed(t)
	require.Contains(t, m.run(m.example("hello")), "hello from 2")
	suggestions := regexp.MustCompile(`(?m)^  On a server, .*?: (.*)`).FindAllStringSubmatch(m.run(setUpHost), -1)
	require.Len(t, suggestions, 2)
	for _, suggestion := range suggestions {
		require.Contains(t, m.run(suggestion[1]), "n1")
	}
}

func TestInstall_TheExamplesWithGPUsWork(t *testing.T) {
	m := installed(t)
	m.withGPUs("--label partition=gpu --fence-gpus --cpus 64 --memory 512G") // the size that the guide assumes
	m.program("nvidia-smi", `[ $# != 0 ] || echo "$(id -un) has GPU $CUDA_VISIBLE_DEVICES in $PWD"`+listGPUs)
	m.addStudent("carol")
	m.await(as("carol", "muster whoami"))
	require.Contains(t, m.run(as("carol", m.example(asCarol))), "carol has GPU 0 in /home/carol")

	// The guest has no CUDA. So the drill can only show that its ranks start, and miss it.
	m.run("mkdir -p /opt/venv/bin; ln -s /usr/bin/python3 /opt/venv/bin/python")
	t.Cleanup(func() { m.run("rm -r /opt/venv") })
	out, _ := m.try(strings.Replace(m.example(withGPUs), " --python ", " --only gpus --python ", 1))
	require.Regexp(t, `FAIL +gpus .*rank 0: .*libcuda`, out)
}

func TestSetup_AFailedStartCanBeCorrected(t *testing.T) {
	m := installed(t)
	m.run("systemctl stop muster-host")
	out, ok := m.try("muster setup host --force -- --fence-gpus --cgroups off")
	require.False(t, ok, out)
	require.Contains(t, out, "repeat this command")
	require.Contains(t, m.run(setUpHost), "Started muster-host")
}

// systemd itself is the judge of what the file means.
func TestSetup_ReadsTheFlagsThatTheAgentGets(t *testing.T) {
	m := installed(t)
	const file = "; mine\r\nHOST_FLAGS=--slots 1\n HOST_FLAGS = \"--check 'echo \\\"\\$A\\\" \\'' \n\" '--slots' \\ \\\n 3 \r\n" +
		"# Old versions continue a comment. \\\n#HOST_FLAGS=--slots 4\n"
	m.run("cp -p /etc/muster/host.env /run; printf %s " + quote(file) + " >/etc/muster/host.env")
	t.Cleanup(func() { m.run("mv /run/host.env /etc/muster") })
	require.Contains(t, m.run(`systemd-run --quiet --pipe --wait -p EnvironmentFile=/etc/muster/host.env muster setup host -- '$HOST_FLAGS'`),
		"Kept /etc/muster/host.env.")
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
	m.run("test ! -e " + exemption)

	m.run(m.example("install.sh"))
	m.run("cmp muster/deploy/systemd/needrestart.conf " + exemption)
	m.run("test -f $(grep -oh '/usr/[^ ]*/gpu-nodes.sh' /etc/udev/rules.d/90-muster.rules)")
	m.requireUnits("disabled inactive")
	m.run("muster setup server")
	const check = `: "a  b" '$HOME' \\ %i \` + "`"
	m.run("muster setup host --force -- --check " + quote(check))
	require.Contains(t, m.run("cat /proc/"+m.agent("MainPID")+"/cmdline"), "\x00--check\x00"+check+"\x00", "systemd unquotes the flags")
	require.Contains(t, m.run("muster logs hello"), "hello from 2")

	refusal, ok := m.try(installPackage)
	require.False(t, ok, refusal)
	remedy := regexp.MustCompile(`(?m)^  (systemctl|rm|ln) .*`).FindAllString(refusal, -1)
	require.Len(t, remedy, 4, refusal)
	m.run(strings.Join(remedy, "\n"))
	m.run(installPackage + "; /usr/local/bin/sinfo --version; test -s " + exemption)
	m.run("muster setup server")
	m.run(strings.Replace(setUpHost, " -- ", " --force -- ", 1))
	m.run(as("ann", "muster submit --wait --needs limits -- true"))
}
