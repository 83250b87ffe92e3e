package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// pathCall finds the calls that resolve a path.
	pathCall = regexp.MustCompile(`\b(os|unix|syscall|filepath|smallfile|exec)\.(Open\w*|Create\w*|Stat\w*|Lstat|Fstatat|Read(File|Dir|link\w*)|WriteFile|Remove\w*|` +
		`Rename\w*|Mk\w+|Ch(mod|own|dir|times)|Lchown|Symlink|Link|Truncate|Access|Faccessat\w*|Unlink\w*|Rmdir|Glob|Walk\w*|EvalSymlinks|` +
		`LookPath|DirFS|Command\w*|ForkExec|StartProcess)\(|\b(openRaw|smallfile\.Read(Lenient)?)\(`)
	// hangingCall finds the part of package userpath that only keepers may use.
	hangingCall = regexp.MustCompile(`\buserpath\.(As|Follow|FS)\b`)
)

// countedPackages have the code of the agent, the keeper and the puller.
var countedPackages = []string{
	host + "**", child + "keeper/**", child + "puller/**",
	sys + "cgroupfs", sys + "exe", sys + "peer", sys + "pmi", sys + "proc", sys + "pythonpath",
}

// pathCalls counts the matches of pathCall in each of their files. Raise a count only if the
// comment above it holds for the new call. A path that a user has named needs package userpath.
var pathCalls = map[string]int{
	// The agent's own directories, configuration and tools. No user can change a name on the way.
	"agent/check": 1, "agent/fitness": 3, "agent/script": 1, "agent/shell": 1,
	"logs/copy": 5, "logs/excerpt": 3, "logs/logs": 19, "logs/origin": 3, "logs/series": 2,
	"logs/powercut": 1, "logs/stored": 5, "logs/tracker": 3, "machine/accounts": 2, "machine/disk": 10, "machine/disk_linux": 3,
	"machine/local": 13, "machine/local_keepers": 1, "machine/local_run_files": 16, "scratch/cleaner": 6, "scratch/scratch": 5,
	"logins/socket": 10, "statedir/shared": 3, "statedir/statedir": 3, "statedir/tempdir": 5, "uploads/dirs": 4,
	"images/blobs": 4, "images/cache": 5, "images/files": 8, "images/local": 6, "images/space": 4,
	"collectives/watch": 4, "cores/topology": 2, "gpu/kernel_log": 4, "gpu/monitor": 1, "gpu/smi": 1,
	"keeper/caller_beside": 4, "keeper/caller_program": 7, "keeper/caller_reset": 3, "keeper/keeper_locks": 2,
	"keeper/keeper_requests": 1, "keeper/keeper_shell": 1, "keeper/keeper_stop": 1, "keeper/shared_raw": 2, "keeper/shared_status": 2,
	"keeper/output/ending": 5, "keeper/output/log": 8, "keeper/output/times": 2,

	// Files of the kernel. No link of a user's process is followed, and proc.Read reads
	// those that can hang.
	"agent/exec_streams": 1, "hardware/capacity": 1, "hardware/capacity_linux": 1, "hardware/devices": 1, "hardware/devices_amd": 3,
	"hardware/processors": 1, "stacks/dump": 2, "stacks/thread": 3,
	"gpu/amd": 2, "gpu/inventory": 6, "gpu/late": 2,
	"keeper/caller_binary": 2, "keeper/caller_families": 3, "keeper/caller_find": 8, "keeper/caller_orphans": 3,
	"keeper/caller_standby": 2, "keeper/keeper_fault": 1, "keeper/keeper_files": 1, "keeper/keeper_group": 2,
	"keeper/keeper_guard": 2, "keeper/keeper_inherit_linux": 1, "keeper/keeper_kernel_log": 2, "keeper/keeper_main": 2,
	"keeper/keeper_memory_linux": 1, "keeper/keeper_oom": 1, "keeper/keeper_standby_park": 1, "keeper/shared_memory_limit": 4,
	"cgroupfs/control": 1, "cgroupfs/group": 1, "cgroupfs/remove": 5, "cgroupfs/visits": 1,
	"proc/descendants": 3, "proc/reader": 1, "proc/table": 3, "proc/usage": 1,

	// Directories that users can change, which are entered with userpath.OpenBelow alone.
	"machine/disk_changes": 2, "machine/disk_remove": 6,
	"keeper/caller_user_dirs": 2, "keeper/shared_locks": 2, "keeper/shared_user_dirs": 1, "keeper/shm/remove_linux": 5,
	"keeper/shm/search_linux": 6,

	// The puller's child, which has become the user and may hang. The agent itself only changes the
	// owner of the finished tree, which no user can reach.
	"puller/child": 3, "puller/directory": 4, "puller/disk": 4, "puller/pull": 2, "puller/settings": 2,
	"puller/source": 2, "puller/squashfs": 7, "puller/tree": 13,

	// Processes that start as the user.
	"stacks/reader":       2,
	"keeper/keeper_start": 1,
}

func TestPaths_OfUsersGoThroughUserpath(t *testing.T) {
	texts, found := textFiles(t), map[string]int{}
	for _, name := range goFiles(t) {
		if match(host+"**", name) {
			require.Empty(t, hangingCall.FindString(texts[name]), "%s could hang the agent; use a keeper.Reader", name)
		}
		if n := len(pathCall.FindAllString(texts[name], -1)); n > 0 && matchAny(countedPackages, path.Dir(name)) {
			found[strings.NewReplacer(host, "", child, "", sys, "", in, "", ".go", "").Replace(name)] = n
		}
	}
	require.Equal(t, pathCalls, found, "see pathCalls")
}

func TestPaths_OfUsersGoThroughUserpath_Snippets(t *testing.T) {
	require.Len(t, pathCall.FindAllString("os.Stat(s.WorkingDirectory); unix.Openat(a); exec.LookPath(p); openRaw(p)", -1), 4)
	require.NotRegexp(t, pathCall, "files.Stat(p); userpath.OpenBelow(d, n, 0); var s unix.Stat_t")
	require.Regexp(t, hangingCall, "userpath.Follow(user, path, 1)")
}
