package lint

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFiles_AreReplacedDurably counts the calls below cmd that do not wait for the disk. A file
// that must survive a crash of the machine, such as a key, needs atomicfile.Write.
func TestFiles_AreReplacedDurably(t *testing.T) {
	texts, found := textFiles(t), map[string]int{}
	for _, name := range goFiles(t) {
		calls := strings.Count(texts[name], "os.Rename(") + strings.Count(texts[name], "atomicfile.WriteUnsynced(")
		calls += strings.Count(texts[name], "machine.Unsynced)") + strings.Count(texts[name], "m.Put(")
		calls += strings.Count(texts[name], "machine.Rename(")
		if calls > 0 && match("cmd/**", name) {
			found[name] = calls
		}
	}
	require.Equal(t, map[string]int{
		sys + "atomicfile/atomicfile.go":       1,
		in + "host/statedir/statedir.go":       1, // the order of a rank, which ends with its machine
		in + "host/agent/notices.go":           2, // notices for a program, which ends with its machine
		in + "host/machine/local.go":           2, // for the callers of Machine
		in + "host/machine/local_run_files.go": 1, // files for a program, which ends with its machine
		in + "host/statedir/spares.go":         2, // its directory
		in + "host/statedir/removal.go":        1, // a directory that is being deleted
		in + "host/uploads/store.go":           2, // the note of a copy, which is valid only in this boot; a deleted copy
		in + "host/uploads/results.go":         2, // a probe of the clock; results, which are found under either name
		in + "host/statedir/shared.go":         1, // the user of a program, which ends with its machine
		in + "host/statedir/lease.go":          1, // the page of the keepers, which ends with its machine
		in + "host/images/files.go":            1, // an evicted image, whose note is durably gone
		in + "host/images/local.go":            1, // the files of a container, which ends with its machine
		in + "host/logins/socket.go":           1, // a socket, which ends with its machine
		in + "host/logs/logs.go":               4, // logs, with their markers and series
		child + "keeper/output/log.go":         3, // the rotation of a log
		child + "keeper/output/times.go":       1,

		"cmd/testing/e2e/simulation/host_uploads.go":   2, // the model of an unpacked copy
		"cmd/testing/e2e/simulation/host_own_files.go": 3, // models of Machine
		"cmd/testing/e2e/simulation/host_paths.go":     5,
	}, found)
}
