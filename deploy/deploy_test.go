package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"muster/cmd/testing/need"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// run returns the output of a command that must succeed.
func run(t *testing.T, input string, command ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%v\n%s", command, out)
	return string(out)
}

func TestUnits(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	probe := filepath.Join(t.TempDir(), "probe.service")
	require.NoError(t, os.WriteFile(probe, []byte("[Service]\nExecStart=/bin/true\n"), 0o644))
	need.Command(t, "install systemd 250 or later", "systemd-analyze", "--offline=true", "--version")
	need.Command(t, "run it as root", "systemd-analyze", "verify", probe)
	for unit, want := range map[string]struct {
		exposure string // in tenths
		lines    []string
	}{
		"muster-server.service": {"20", []string{"User=muster"}},
		"muster-host.service":   {"60", []string{"KillMode=process", "RestartKillSignal=SIGQUIT", "OOMPolicy=continue", "Delegate=yes"}},
	} {
		text, path := read(t, "systemd/"+unit), filepath.Join(t.TempDir(), unit)
		require.Subset(t, strings.Split(text, "\n"), append(want.lines, "Type=notify", "Restart=always", "WatchdogSec=60"))
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(text, "/usr/local/bin/muster", "/bin/true")), 0o644))
		// A misspelled line is only a warning.
		require.NotContains(t, run(t, "", "systemd-analyze", "verify", path), unit)
		run(t, "", "systemd-analyze", "security", "--offline=true", "--threshold="+want.exposure, path)
	}
}

func TestManifests_MatchTheSchema(t *testing.T) {
	t.Parallel()
	need.Command(t, "install python3-kubernetes", need.DebianPython, "-c", "import yaml, kubernetes.client")
	var kustomization struct{ Resources []string }
	require.NoError(t, yaml.Unmarshal([]byte(read(t, "kubernetes/kustomization.yaml")), &kustomization))
	files, _ := filepath.Glob("kubernetes/*.yaml")
	require.Len(t, kustomization.Resources, len(files)-2, "all but itself and recover.yaml")
	all := "{apiVersion: v2, kind: Service, metadata: {name: bad}, spec: {clusterIp: None, ports: [{name: 1}]}}\n"
	for _, file := range append(kustomization.Resources, "recover.yaml") {
		all += "---\n" + read(t, "kubernetes/"+file)
	}
	require.Regexp(t, `^(Service/bad.*\n){4}$`, run(t, all, need.DebianPython, "testdata/schema.py"), "only the four planted faults")
}

func TestManifests_NeedNoQuorum(t *testing.T) {
	servers := read(t, "kubernetes/servers.yaml")
	for _, want := range []string{
		`startupProbe:\s+httpGet: \{path: /healthz`, `livenessProbe:\s+httpGet: \{path: /healthz`, `readinessProbe:\s+httpGet: \{path: /readyz`,
		"publishNotReadyAddresses: true", "podManagementPolicy: Parallel",
	} {
		require.Regexp(t, want, servers)
	}
}
