package need

import "testing"

// Containers skips the test unless this user can build the container of a job in a temporary
// directory.
func Containers(t testing.TB) {
	t.Helper()
	const try = `cd "$0" && mkdir lower upper work root && nsenter --version &&
		unshare --map-root-user --mount mount -t overlay -o userxattr,lowerdir=lower,upperdir=upper,workdir=work none root
		code=$?; chmod -R u+rwx . && unshare --map-current-user --keep-caps true && exit $code`
	Command(t, "allow user namespaces, and set TMPDIR to a file system that takes an overlay", "sh", "-c", try, t.TempDir())
}
