package process

import (
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Each command and each step pays for the global variables of all packages. Their bytes stand in
// for that time, which no test can measure on a busy machine.
func TestStart_PackagesAllocateLittle(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	cmd := exec.Command(Binary(t), "srun", "--version")
	cmd.Env = append(cmd.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	require.NoError(t, err)
	// This omits the generated code, and fsm with its table of places.
	lines := regexp.MustCompile(`init muster/(?:cmd|raftnode|system|transport).* (\d+) bytes`).FindAllStringSubmatch(string(trace), -1)
	require.NotEmpty(t, lines)
	total := 0
	for _, line := range lines {
		bytes, _ := strconv.Atoi(line[1])
		total += bytes
	}
	require.Less(t, total, 300<<10, "create large expressions and tables with sync.OnceValue: %q", lines)
}
