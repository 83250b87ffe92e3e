package sshd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestSFTP_LeavesTheTreeOfOpenSSHThroughSSHFS(t *testing.T) {
	needOpenSSHServer(t)
	need.Command(t, "install sshfs", "sshfs", "--version")
	need.Command(t, "install python3", need.DebianPython, "-c", "import zipfile")
	// CI fails on a skip that names one of its packages, so this one must not.
	need.Command(t, "run it as root, with /dev/fuse", "unshare", "--mount", "sh", "-c",
		"test -c /dev/fuse && mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 probe . 3<>/dev/fuse")
	script, err := filepath.Abs("testdata/sshfs_work.py")
	require.NoError(t, err)

	for seed, options := range []string{"passive", "passive,max_read=65536"} {
		t.Run(options, func(t *testing.T) {
			work := func(c sftpClient) []string {
				out, err := exec.Command(need.DebianPython, script, mountSSHFS(c, options), fmt.Sprint(seed)).CombinedOutput()
				require.NoError(t, err, "%s", out)
				return append(strings.Split(string(out), "\n"), describeTree(t, ".")...)
			}
			require.Equal(t, work(newOpenSSHClient(t)), work(newSFTPClient(t)))
		})
	}
}

// mountSSHFS hands the client's connection to sshfs, and returns the path of the mount. That is in
// a namespace which ends with sshfs, and sshfs ends with its connection.
func mountSSHFS(c sftpClient, options string) string {
	dir := c.t.TempDir()
	sshfs := exec.Command("unshare", "--mount", "sshfs", "-f", "-o", options, ":.", dir)
	sshfs.Stdin, sshfs.Stdout, sshfs.Stderr = c.in, c.to, os.Stderr
	require.NoError(c.t, sshfs.Start())
	c.t.Cleanup(func() { _, _ = sshfs.Process.Kill(), sshfs.Wait() })
	process := fmt.Sprint("/proc/", sshfs.Process.Pid)
	hasMountedOrEnded := func() bool {
		mounts, err := os.ReadFile(process + "/mounts")
		return err != nil || strings.Contains(string(mounts), dir+" fuse")
	}
	require.Eventually(c.t, hasMountedOrEnded, need.Patience, 5*time.Millisecond)
	return process + "/root" + dir
}
