package deploy

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// TestRelease builds the archive for this machine, and installs it in each documented way. On
// three machines it then runs the commands of the runbooks.
func TestRelease(t *testing.T) {
	needCheckout(t, "test-long")
	dist := t.TempDir()
	run(t, "", "make", "-C", "..", "build")
	run(t, "", "./dist.sh", dist, "v1.2.3", "linux/"+runtime.GOARCH)
	run(t, "", "sh", "-c", `cd "$0" && sha256sum --check SHA256SUMS && tar -xf *.tar.gz`, dist)
	top := filepath.Join(dist, "muster_v1.2.3_linux_"+runtime.GOARCH)
	require.Contains(t, run(t, "", top+"/muster", "version"), "muster v1.2.3 ")
	require.Contains(t, read(t, top+"/completions/_muster"), "#compdef muster")
	require.FileExists(t, top+"/deploy/drill.py")

	// inLab runs a script with a podman and a network of its own. All its processes end with it.
	inLab := func(t *testing.T, script string) {
		need.Command(t, "install podman, runc, netavark and aardvark-dns, and run it as root", "unshare", "--net", "podman", "--version")
		cmd := exec.CommandContext(t.Context(), "env", "LAB="+t.TempDir(), "DIST="+dist, "TOP="+top,
			"unshare", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c", read(t, "testdata/lab.sh")+script)
		cmd.Stdout = t.Output()
		cmd.Stderr = cmd.Stdout
		require.NoError(t, cmd.Run())
	}
	t.Run("Containers", func(t *testing.T) { inLab(t, read(t, "testdata/containers.sh")) })
	t.Run("Compose", func(t *testing.T) {
		need.Command(t, "install docker-compose", "docker-compose", "version")
		page := read(t, "docs/guides/containers.md")
		var steps string
		for _, block := range regexp.MustCompile("(?s)```sh example\n(.*?)```").FindAllStringSubmatch(page, -1) {
			if strings.Contains(block[1], "docker ") {
				steps += block[1]
			}
		}
		require.Contains(t, steps, "world wait")
		inLab(t, read(t, "testdata/docker.sh")+steps)
	})
	t.Run("ThreeMachines", func(t *testing.T) {
		need.Command(t, "install systemd", "systemctl", "--version")
		need.Command(t, "install prometheus", "prometheus", "--version")
		run(t, "", "./dist.sh", dist+"/next", "v1.5.0", "linux/"+runtime.GOARCH)
		script := read(t, "testdata/machines.sh") + read(t, "testdata/runbooks.sh") + "set_up\nis_supervised\nis_backed_up\nstart_job\n"
		script += fmt.Sprintf("use_gpus '%s'\n", fakegpu.New(t, 2).Dir)
		for _, query := range dashboardQueries(t) {
			// Thresholds hide the worlds that are well.
			script += fmt.Sprintf("eventually has_data '%s'\n", regexp.MustCompile(` > \d+`).ReplaceAllString(query, ""))
		}
		inLab(t, script+"follow_runbooks\n")
	})
}
