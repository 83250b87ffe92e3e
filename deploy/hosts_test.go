package deploy

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// Agents have the same capabilities wherever they run. Without SYS_PTRACE they cannot inspect the
// processes of their ranks, and NCCL fails with the 64 MB of shared memory that engines give.
func TestManifests_EquipTheHosts(t *testing.T) {
	want := []string{"CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID", "SYS_PTRACE"}
	for file, pattern := range map[string]string{
		"systemd/muster-host.service": `CapabilityBoundingSet=(.*)`,
		"kubernetes/hosts.yaml":       `(?m)^ +add: \[(.*)\]`,
		"container/cluster.sh":        `--cap-add=\{(.*)\} --shm-size 8g`,
	} {
		found := regexp.MustCompile(pattern).FindStringSubmatch(read(t, file))
		require.NotNil(t, found, file)
		require.Equal(t, want, strings.Fields(strings.NewReplacer(",", " ", "CAP_", "").Replace(found[1])), file)
	}
	// Only the unit has more, for the fence. Engines hide what that needs.
	require.Equal(t, []string{"CapabilityBoundingSet=CAP_BPF CAP_NET_ADMIN"},
		regexp.MustCompile(`CapabilityBoundingSet=.*`).FindAllString(read(t, "systemd/muster-host.service"), -1)[1:])
	require.Regexp(t, `(?s)\{name: shm, mountPath: /dev/shm\}.*name: shm\s+emptyDir: \{medium: Memory\}`, read(t, "kubernetes/hosts.yaml"))

	var compose struct {
		Services map[string]struct {
			Capabilities []string `yaml:"cap_add"`
			SharedMemory string   `yaml:"shm_size"`
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(read(t, "container/compose.yaml")), &compose))
	for _, host := range []string{"h1", "h2"} {
		require.Equal(t, want, compose.Services[host].Capabilities, host)
		require.Equal(t, "8gb", compose.Services[host].SharedMemory, host)
	}
	require.Empty(t, compose.Services["n1"].Capabilities)
}
