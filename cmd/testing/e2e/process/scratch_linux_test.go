package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// The agent has the capabilities of its unit, a /dev/shm and a /tmp of its own, and a TMPDIR that
// is closed to its user. It is killed while the world runs.
func TestScratch_GoesWithItsWorld(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "run it as root", "unshare", "--mount", "setpriv", "--reuid=nobody", "true")
	need.Command(t, "install systemd", "systemd-tmpfiles", "--version")
	cage, c := newCage(t), OneServer(t, "--lease", "10s")
	holder := startBinary(t, "unshare", "mounts", "--mount", "sh", "-ec", `exec 3<"$0" 4<"$1"
		mount -t tmpfs tmpfs /dev/shm; mount -t tmpfs tmpfs /tmp
		umask 077; mkdir /tmp/root; cat <&4 >/tmp/root/secret; cat <&3 >/tmp/root/muster; chmod +x /tmp/root/muster
		echo $$ >&2; exec sleep 1000`, Binary(t), tlsconf.UserSecretPath())
	c.Eventually("the mounts", func() bool { return strings.HasSuffix(holder.Log(), "\n") })
	pid := strings.TrimSpace(holder.Log())
	root := "/proc/" + pid + "/root"
	sh := func(user, script string) string {
		out, err := exec.Command("nsenter", "-m", "-t", pid, "setpriv", "--reuid="+user, "sh", "-ec", script).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return strings.TrimSpace(string(out))
	}
	exists := func(path string) bool { return syscall.Access(root+path, 0) == nil }
	start := func() *Program {
		var script string
		for _, dir := range cage {
			script += fmt.Sprintf("{ echo $$ >%s/muster-agent/cgroup.procs || echo $$ >%[1]s/cgroup.procs; } 2>/dev/null && ", dir)
		}
		script += `TMPDIR=/tmp/root MUSTER_SECRET_FILE=/tmp/root/secret exec "$@"`
		return startBinary(t, "sh", "agent", "-c", script, "sh", "nsenter", "-m", "-t", pid,
			"setpriv", "--bounding-set=-all,+chown,+dac_override,+fowner,+kill,+setgid,+setuid,+sys_ptrace", "/tmp/root/muster",
			"host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", "/tmp/root/state", "--slots", "4", "--memory", "256M",
			"--user", "nobody", "--cgroups", "delegated")
	}
	agent := start()
	sh("nobody", "cd /dev/shm; echo 1 >staged; mkdir old")
	c.create(t, "w", 1, `set -e; echo 1 >$MUSTER_PROGRESS; [ $MUSTER_ATTEMPT = 1 ] || exec test -e $TMPDIR/file
		touch $TMPDIR/file; echo $TMPDIR >/tmp/name; cd /dev/shm; mkdir new
		for f in small staged open rewritten shared mapped new/file old/file; do echo 2 >$f; done
		head -c 1M /dev/zero >large; fallocate -l 1M reserved
		touch /tmp/made; until [ -e /tmp/end ]; do sleep 0.1; done; exit 1`, "--memory", "64M", "--restart", "all")
	c.Eventually("the files", func() bool { return exists("/tmp/made") })
	c.create(t, "other", 1, `echo 2 >/dev/shm/others; test $TMPDIR = /mine`, "--memory", "64M", "--env", "TMPDIR=/mine")
	c.wait(t, 0, "other", "completed")
	sh("nobody", "cd /dev/shm; head -c 1M /dev/zero >logins")
	temp := sh("root", "cat /tmp/name")
	require.Regexp(t, `^/tmp/muster-.{18}$`, temp)
	require.Equal(t, "nobody 700", sh("root", "stat -c '%U %a' "+temp))
	mapFile := func(name string) []byte {
		f, err := os.Open(root + "/dev/shm/" + name)
		require.NoError(t, err)
		defer f.Close()
		b, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ, syscall.MAP_SHARED|syscall.MAP_POPULATE)
		require.NoError(t, err)
		t.Cleanup(func() { _ = syscall.Munmap(b) })
		return b
	}
	shared := mapFile("shared") // as by a rank that ends later

	agent.Kill()
	sh("root", `printf 'd /tmp 1777 root root 0\nx /tmp/root\n' | systemd-tmpfiles --clean -; test ! -e /tmp/made; touch /tmp/end`)
	agent = start()
	c.wait(t, 0, "w", "completed")
	require.True(t, exists("/dev/shm/large"), "it stays until the world is deleted")
	require.NoError(t, syscall.Munmap(shared))
	mapFile("mapped")
	open, err := os.Open(root + "/dev/shm/open")
	require.NoError(t, err)
	defer open.Close()
	sh("nobody", "echo 3 >/dev/shm/rewritten")

	c.succeeds("world", "delete", "w")
	c.Eventually("the end of its TMPDIR", func() bool { return !exists(temp) })
	require.Equal(t, "logins mapped old open others rewritten staged", sh("root", "cd /dev/shm; find * | xargs"))
	require.Zero(t, agent.Stop())
	left, _ := filepath.Glob(root + "/tmp/muster-*")
	require.Empty(t, left)
}
