package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/client"
)

// podmanConfig needs neither systemd nor the store of the machine.
const podmanConfig = `[engine]
events_logger = "none"
tmp_dir = "%s/tmp"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
`

// withoutHybrid runs a command that sees only one version of control groups, as crun demands.
var withoutHybrid = []string{"unshare", "--mount", "sh", "-c", `umount /sys/fs/cgroup/unified 2>/dev/null; exec "$@"`, "sh"}

// TestRuntimes runs ranks in containers, with the scripts of the guide.
func TestRuntimes(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-long")
	need.Command(t, "install busybox-static, and run it as root", "unshare", "--mount", "/bin/busybox", "true")
	busybox, err := os.ReadFile("/bin/busybox")
	require.NoError(t, err)
	image := DiskDir(t)
	for _, dir := range []string{"bin", "dev", "etc", "proc", "sys", "tmp"} {
		require.NoError(t, os.Mkdir(filepath.Join(image, dir), 0o755))
	}
	require.NoError(t, os.WriteFile(filepath.Join(image, "bin/sh"), busybox, 0o755))
	scripts, err := filepath.Abs("../../../../deploy/examples/containers")
	require.NoError(t, err)

	for runtime, options := range map[string][]string{"podman": {"--rootfs", image}, "apptainer": {"--no-privs", image}} {
		t.Run(runtime, func(t *testing.T) {
			need.Command(t, "install apptainer, or podman with crun and catatonit", runtime, "--version")
			c := New(t)
			agent, _ := startHost(t, c, "a")
			c.joined(agent)
			config := t.TempDir()
			storage := fmt.Sprintf("[storage]\ndriver = \"vfs\"\ngraphroot = \"%s/store\"\nrunroot = \"%[1]s/run\"\n", config)
			require.NoError(t, os.WriteFile(config+"/storage.conf", []byte(storage), 0o600))
			require.NoError(t, os.WriteFile(config+"/containers.conf", fmt.Appendf(nil, podmanConfig, config), 0o600))
			s := shell{t, c.Addresses(), DiskDir(t), []string{
				"CONTAINERS_CONF=" + config + "/containers.conf", "CONTAINERS_STORAGE_CONF=" + config + "/storage.conf",
			}}
			submit := func(code int, script string, flags ...string) string {
				args := slices.Concat([]string{"submit"}, flags, []string{"--"}, withoutHybrid, []string{filepath.Join(scripts, runtime+".sh")}, options)
				out, errs := s.exits(code, append(args, "/bin/sh", "-c", "test ! -e /usr/bin/env || exit 99; "+script)...)
				return out + errs
			}

			submit(7, `echo '{"message": "ValueError: no data"}' >"$TORCHELASTIC_ERROR_FILE"; exit 7`, "--wait", "--name", runtime+"-fails")
			require.Contains(t, c.must("explain", runtime+"-fails"), "ValueError: no data")

			submit(0, `trap 'echo "rank $RANK has saved" >saved; exit' TERM; echo 42 >"$MUSTER_PROGRESS"; while :; do sleep 0.1; done`,
				"--name", runtime, "--grace", "30s")
			c.Eventually("the step", func() bool { return c.stepOf(runtime) == 42 })
			c.must("world", "stop", runtime, "--wait")
			saved, err := os.ReadFile(filepath.Join(s.dir, "saved"))
			require.NoError(t, err)
			require.Equal(t, "rank 0 has saved\n", string(saved))

			grows := `x=0123456789abcdef; for i in $(seq 25); do x=$x$x; done` // 512 MiB, if nothing stops it
			require.Contains(t, submit(137, grows, "--wait", "--memory", "200M"), "out of memory: the limit is 200 MiB")
		})
	}
}

func (c *Cluster) stepOf(world string) uint64 {
	view, _ := c.Client().Cluster().WaitWorld(c.t.Context(), world, 0, client.UntilLive)
	return view.GetStep()
}
