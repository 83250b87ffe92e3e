package deploy

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// inOverlay returns a command that runs a script in a copy of this machine's root file system,
// where systemd does not run. Changes go to memory, and end with the script. files appears as /mnt.
func inOverlay(t *testing.T, files, script string) []string {
	const enter = `mount -t tmpfs tmpfs "$0"; cd "$0"; mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
mount -t proc proc root/proc; mount -t tmpfs tmpfs root/run; mount --rbind /dev root/dev; mount --bind "$1" root/mnt
exec env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot root sh -exc "$2"`
	return []string{"unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", enter, t.TempDir(), files, script}
}

// TestRPM_InstallsAndKeepsTheDataOnRemoval runs the package's scripts under rpm. The tests of
// package systemd start the same services from the .deb.
func TestRPM_InstallsAndKeepsTheDataOnRemoval(t *testing.T) {
	need.Long(t, "test-long")
	probe := inOverlay(t, t.TempDir(), "rpm --version; systemd-sysusers --version")
	need.Command(t, "install rpm and systemd, and run it as root", probe...)
	source := clone(t)
	run(t, "", "make", "-C", source, "dist", "VERSION=v1.2.3", "PLATFORMS=linux/"+runtime.GOARCH, "PYTHON=no-python", "FORMATS=rpm")

	// On Debian, rpm does not know that systemd is installed.
	out := run(t, "", inOverlay(t, filepath.Join(source, ".build", "dist"), `
rm -f /etc/systemd/system/muster-*.service
rpm --query --package --requires /mnt/muster_*.rpm | grep -x systemd
rpm --upgrade --nodeps /mnt/muster_*.rpm
muster version -o json
muster run -n 2 -- sh -c 'echo "rank $RANK runs"'
test "$(stat -c '%U %a' /var/lib/muster)" = "muster 700"
grep -q hashicorp/raft@ /usr/share/muster/THIRD_PARTY_NOTICES
test -s /usr/share/muster/proto/muster/v1/member.proto
systemctl enable muster-server muster-host

rpm --reinstall --nodeps /mnt/muster_*.rpm
systemctl is-enabled muster-server
systemctl is-enabled muster-host

muster secret new >/var/lib/muster/secret
rpm --erase muster
test ! -e /usr/bin/muster
test -z "$(find /etc/systemd -name 'muster-*.service')"
test -s /var/lib/muster/secret
test -s /etc/muster/server.yaml`)...)
	require.Contains(t, out, "Continue with 'muster setup server'")
	require.Contains(t, out, `"commit": "`+run(t, "", "git", "-C", source, "rev-parse", "HEAD")[:8]+`"`)
	require.Contains(t, out, "[1] rank 1 runs")
}
