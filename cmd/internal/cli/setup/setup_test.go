package setup

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/base"
	"muster/cmd/mustertest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

const threePeers = "n1=192.0.2.1:7380,n2=192.0.2.2:7380,n3=192.0.2.3:7380"

func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "MUSTER_") {
			_ = os.Unsetenv(name)
		}
	}
	_ = os.Setenv("MUSTER_NO_UNIX_LOGIN", "1")
	os.Exit(m.Run())
}

// An installation is a directory with the files of configure.sh, and a mock of systemd.
type installation struct {
	machine
	t       *testing.T
	stdin   string
	running []string
	failing string // a word of the commands that fail
	checked string // the configuration that the last check has read
}

func install(t *testing.T) *installation {
	t.Parallel()
	i := &installation{t: t}
	i.machine = machine{top: t.TempDir(), isRoot: true, hostname: "n2.example.org", execute: i.mock}
	i.lookUp = func(string) (*syscall.Credential, error) {
		return &syscall.Credential{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid())}, nil
	}
	for _, dir := range []string{"/etc/muster", "/run/systemd/system", "/var/lib/muster"} {
		require.NoError(t, os.MkdirAll(i.path(dir), 0o755))
	}
	for _, name := range []string{serverConfig, hostConfig} {
		template, err := os.ReadFile("../../../../deploy/systemd/" + filepath.Base(name))
		require.NoError(t, err)
		i.write(name, string(template))
	}
	return i
}

func (i *installation) mock(_ context.Context, as *account, command ...string) (string, error) {
	unit := command[len(command)-1]
	switch {
	case slices.Contains(command, i.failing):
		return "the reason", errors.New("exit status 1")
	case command[0] == ownBinary:
		require.NotNil(i.t, as, "the check runs as the server's user")
		i.checked = i.read(strings.TrimPrefix(command[3], i.top))
	case command[0] == "journalctl":
		return "the journal", nil
	case command[1] == "enable":
		i.running = append(i.running, unit)
	case command[1] == "stop":
		require.NotContains(i.t, i.running, unit)
	case command[1] != "is-active":
		require.Fail(i.t, "unexpected command", command)
	case !slices.Contains(i.running, unit):
		return "inactive", errors.New("exit status 3")
	}
	return "", nil
}

func (i *installation) write(name, text string) {
	require.NoError(i.t, os.WriteFile(i.path(name), []byte(text), 0o640))
	require.NoError(i.t, os.Chmod(i.path(name), 0o640)) // whatever the umask is
}

func (i *installation) read(name string) string {
	text, err := os.ReadFile(i.path(name))
	require.NoError(i.t, err)
	return string(text)
}

func (i *installation) mode(name string) os.FileMode {
	info, err := os.Stat(i.path(name))
	require.NoError(i.t, err)
	return info.Mode().Perm()
}

func runCommand(ctx context.Context, c *base.Globals, cmd *cobra.Command, stdin string, args ...string) (string, error) {
	var out bytes.Buffer
	root := &cobra.Command{Use: "muster", SilenceErrors: true, SilenceUsage: true}
	c.Register(root)
	root.AddCommand(cmd)
	root.SetArgs(append([]string{cmd.Name(), "--timeout", "2m"}, args...))
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&out)
	root.SetErr(&out)
	err := root.ExecuteContext(ctx)
	return out.String(), err
}

func (i *installation) try(line string) (string, error) {
	c := &base.Globals{}
	return runCommand(i.t.Context(), c, newOn(c, i.machine), i.stdin, strings.Split(line, " ")...)
}

func (i *installation) must(line string) string {
	i.t.Helper()
	out, err := i.try(line)
	require.NoError(i.t, err, out)
	return out
}

// refuses requires an error, and that both configuration files stay as they are.
func (i *installation) refuses(line, reason string) error {
	i.t.Helper()
	before := i.read(serverConfig) + i.read(hostConfig)
	_, err := i.try(line)
	require.ErrorContains(i.t, err, reason, line)
	require.Equal(i.t, before, i.read(serverConfig)+i.read(hostConfig))
	return err
}

func (i *installation) settings() map[string]string {
	config, err := parseYAMLFile(i.read(serverConfig))
	require.NoError(i.t, err)
	return config.values
}

func TestServer_ConfiguresChecksAndStarts(t *testing.T) {
	i := install(t)
	i.stdin = tlsconf.NewSecret().Text() + "\n"
	out := i.must("server - --peers n1=192.0.2.1,n2=192.0.2.2:7000 -- --lease 1m --lease 2m --open-metrics")

	require.Subset(t, i.settings(), map[string]string{
		"node": "n2", "peers": "n1=192.0.2.1:7380,n2=192.0.2.2:7000", "listen": ":7000", "lease": "2m", "open-metrics": "true", "save-keep": "48",
	})
	require.Equal(t, i.read(serverConfig), i.checked)
	require.Contains(t, i.checked, "\n# The name of this server.")
	require.Equal(t, i.stdin, i.read(defaultSecret))
	require.Equal(t, []os.FileMode{0o600, 0o640}, []os.FileMode{i.mode(defaultSecret), i.mode(serverConfig)})
	require.Equal(t, []string{"muster-server"}, i.running)
	require.Regexp(t, `(?s)set node to n2 \(it was n1\).*Started muster-server.*Next:.*muster status`, out)
	require.NotContains(t, out, strings.TrimSpace(i.stdin))
}

func TestServer_FindsItselfByItsAddress(t *testing.T) {
	i := install(t)
	require.Contains(t, i.must("server --dry-run --peers a=192.0.2.1,b=127.0.0.1"), "would set node to b.")
	require.Contains(t, i.must("server --dry-run --peers a=192.0.2.1,c=n2.example.org"), "would set node to c.")
	require.Empty(t, i.running)
	require.Equal(t, "n1", i.settings()["node"])
}

func TestServer_OverwritesNothingSilently(t *testing.T) {
	i := install(t)
	secret := tlsconf.NewSecret().Text()
	i.write(defaultSecret, secret)
	i.must("server --peers " + threePeers)
	require.EqualValues(t, 0o600, i.mode(defaultSecret))
	require.NoError(t, os.Mkdir(i.path("/var/lib/muster/data"), 0o700))
	i.write(serverConfig, i.read(serverConfig)+"log-level: debug # mine")

	for _, line := range []string{"server", "server --peers " + threePeers} {
		require.Regexp(t, `(?s)Kept the secret.*Kept /etc/muster/server.yaml.*already running`, i.must(line))
	}
	i.refuses("server --join 192.0.2.1", "add --force to set peers to nothing (it was n1=")
	i.refuses("server -- --log-level warn", "--force")
	i.stdin = tlsconf.NewSecret().Text()
	i.refuses("server - --force", "never replaced")
	require.Equal(t, secret, i.read(defaultSecret))

	require.Contains(t, i.must("server --join 192.0.2.1 --force"), "systemctl restart muster-server")
	require.Equal(t, "192.0.2.1:7380", i.settings()["join"])
	require.NotContains(t, i.settings(), "peers")
	require.Contains(t, i.read(serverConfig), "\nlog-level: debug # mine\n")
}

func TestServer_RespectsTheUnitAndTheInterface(t *testing.T) {
	i := install(t)
	i.write(defaultSecret, tlsconf.NewSecret().Text())
	require.NotContains(t, i.must("server --peers "+threePeers+" -- --listen 192.0.2.2:1 --save-dir /var/backups/muster/a"), "warning")
	i.write(serverVariables, " MUSTER_LEASE = 1m")
	out := i.must("server --peers " + threePeers + " -- --save-dir /var/backups/muster2 --lease 2m")
	require.Regexp(t, `(?s)/var/backups/muster2 .*ReadWritePaths=.*server.env override`, out)
	require.Equal(t, "192.0.2.2:7380", i.settings()["listen"])
}

func TestServer_ReportsWhatHasFailed(t *testing.T) {
	i := install(t)
	line := "server --peers " + threePeers
	i.refuses(line, "muster secret new > /var/lib/muster/secret")
	i.write(defaultSecret, "half")
	i.refuses(line, "is damaged")
	i.write(defaultSecret, tlsconf.NewSecret().Text())
	i.failing = "--check"
	i.refuses(line, "the reason")
	left, err := os.ReadDir(i.path("/etc/muster"))
	require.NoError(t, err)
	require.Len(t, left, 2)

	i.failing = "enable"
	out, err := i.try(line)
	require.ErrorContains(t, err, "the journal")
	require.Contains(t, out, "set node to n2")
	require.Empty(t, i.running)
}

func TestSetup_RejectsBadInput(t *testing.T) {
	i := install(t)
	for line, reason := range map[string]string{
		"server":                                   "specify --peers",
		"server --peers a=192.0.2.1":               `does not list this server, "n2"`,
		"server --peers n2=192.0.2.1 --join a":     "either",
		"server --peers n2=192.0.2.1,b=x:99999":    "--peers",
		"server --node n2":                         "requires --peers",
		"server a b":                               "too many arguments",
		"server --join a -- --peers b":             "not allowed",
		"server --join a -- --lease soon":          "--lease",
		"host":                                     "no invitation",
		"host -- --fence-gpu":                      "unknown flag",
		"host -- --slots 0":                        "--slots 0",
		"host -- --orphan never":                   "--orphan",
		"host -- --login x":                        "not allowed",
		"host -- pool.invitation":                  "put the file before",
		"host -- --check true\nEXTRA_VARIABLE=yes": "line break",
	} {
		_ = i.refuses(line, reason)
	}
	secret := tlsconf.NewSecret().Text()
	for _, command := range []string{"host ", "server --join a "} {
		err := i.refuses(command+secret, "other users can read the arguments")
		require.NotContains(t, err.Error(), secret)
	}
	require.NoError(t, os.Remove(i.path("/run/systemd/system")))
	i.refuses("host", "systemd is not running")
	i.isRoot = false
	i.refuses("host", "sudo")
	require.Empty(t, i.running)
}

func TestHost_LogsInOnceAndKeepsItsFlags(t *testing.T) {
	i := install(t)
	cluster := mustertest.Start(t, mustertest.Config{})
	access := func(args ...string) string {
		c, cfg := &base.Globals{}, cluster.ClientConfig()
		c.Access.Keys = cfg.Keys
		out, err := runCommand(t.Context(), c, admin.NewAccess(c), "", append(args, "--servers", cfg.Servers[0])...)
		require.NoError(t, err)
		lines := strings.Split(strings.TrimSpace(out), "\n")
		return lines[len(lines)-1] // An invitation follows its instructions.
	}
	i.write(defaultInvitation, access("add", "pool", "--role", "host", "--uses", "2"))
	const line = "host -- --label partition=gpu --machine m"
	require.Regexp(t, `(?s)Logged in as pool/m\..*Started muster-host.*muster hosts`, i.must(line))
	require.Contains(t, i.read(hostConfig), "\nHOST_FLAGS=\"--label partition=gpu --machine m\"\n")
	require.False(t, i.has(defaultInvitation))
	require.EqualValues(t, 0o600, i.mode(hostStateDir+"/token"))

	for _, again := range []string{line, "host"} {
		require.Regexp(t, `(?s)Kept the token of pool/m.*Kept /etc/muster/host.env.*already running`, i.must(again))
	}
	i.refuses("host -- --slots 2", "--force")
	require.Contains(t, i.must("host --force -- --slots 2"), "systemctl restart muster-host")
	require.Contains(t, i.read(hostConfig), "\nHOST_FLAGS=\"--slots 2\"\n")

	access("revoke", "pool/m")
	require.True(t, client.Denied(i.refuses("host", "cannot use the token")))
	i.stdin = access("add", "other", "--role", "host")
	require.Regexp(t, `(?s)Logged in as other.*systemctl reload muster-host`, i.must("host -"))
}

func TestServer_NeedsNoForceForSettingsThatHaveNeverRun(t *testing.T) {
	i := install(t)
	i.write(defaultSecret, tlsconf.NewSecret().Text())
	i.failing = "enable"
	_, err := i.try("server --peers n2=192.0.2.2:22")
	require.ErrorContains(t, err, "repeat this command")
	require.NoError(t, os.Mkdir(i.path("/var/lib/muster/data"), 0o700))

	i.running = []string{"muster-server"} // as after an attempt of systemd
	i.refuses("server --peers n2=192.0.2.2", "--force")
	i.running, i.failing = nil, ""
	i.must("server --peers n2=192.0.2.2 -- --save-keep 5")

	i.running, i.failing = nil, "enable"
	_, err = i.try("server -- --lease 1m")
	require.ErrorContains(t, err, "repeat this command")
	i.failing = ""
	i.refuses("server -- --save-keep 6", "--force")
	i.must("server -- --lease 2m")
	i.running = nil
	i.refuses("server -- --lease 3m", "--force")
}

func TestSetup_RefusesACommentThatSomeVersionsOfSystemdContinue(t *testing.T) {
	i := install(t)
	i.write(defaultSecret, tlsconf.NewSecret().Text())
	const line = "server --peers " + threePeers + " -- --lease 2m"
	i.write(serverVariables, "\n# a comment \\\nMUSTER_LEASE=1m\n")
	i.refuses(line, "server.env: line 2 is a comment that ends with a backslash")
	i.write(serverVariables, "#A=a \\\n#  b \\\n\nMUSTER_LEASE=1m\n")
	require.Contains(t, i.must(line), "remove MUSTER_LEASE")
}
