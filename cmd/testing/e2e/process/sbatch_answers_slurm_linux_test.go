package process

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
)

var recordSlurm = flag.Bool("record-slurm", false, "let TestSbatch_RecordingsAreSlurms write testdata/sbatch/*.out")

// busyNotices are lines that Slurm adds by chance, if it has not yet released the step before.
var busyNotices = regexp.MustCompile(`(?m)^.*srun: (Job \d+ step creation .*, retrying.*|Step created for job \d+)\n`)

// TestSbatch_RecordingsAreSlurms runs the cases of TestSbatch_AnswersAsSlurm under Debian's Slurm.
func TestSbatch_RecordingsAreSlurms(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	need.Command(t, "install slurm-wlm, munge and iproute2", "sh", "-c", "type slurmctld && type slurmd && type munged && type ip")
	unshare := []string{"unshare", "--net", "--pid", "--mount-proc", "--kill-child"}
	need.Command(t, "run it as root, with namespaces", slices.Concat(unshare, []string{"true"})...)
	lacksDatabase := exec.Command("sh", "-c", "type slurmdbd && type mariadbd").Run() != nil
	isSkipped := func(c slurmCase) bool { return lacksDatabase && c.name() == "accounting" }

	cases := slices.Concat(slurmCases(t, "sbatch"), slurmCases(t, "sbatch/long"))
	line := slices.Concat(unshare, []string{"bash", absolutePath(t, "testdata/sbatch/slurm.bash"), absolutePath(t, slurmPrelude)})
	for _, c := range cases {
		if !isSkipped(c) {
			line = append(line, string(c))
		}
	}
	dir, err := os.MkdirTemp("", "slurm-") // t.TempDir is too long for the paths of its sockets
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	slurm := exec.CommandContext(t.Context(), line[0], line[1:]...)
	slurm.Dir, slurm.SysProcAttr = dir, local.Attributes()
	slurm.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "LC_ALL=C"}
	log, err := slurm.CombinedOutput()
	require.NoError(t, err, "%s", log)

	for _, c := range cases {
		t.Run(c.name(), func(t *testing.T) {
			if isSkipped(c) {
				t.Skip("install slurmdbd and mariadb-server-core")
			}
			out, err := os.ReadFile(filepath.Join(dir, c.name()+".out"))
			require.NoError(t, err)
			out = busyNotices.ReplaceAll(out, nil)
			if *recordSlurm {
				require.NoError(t, os.WriteFile(c.recording(), out, 0o644))
			}
			errs, _ := os.ReadFile(filepath.Join(dir, c.name()+".err"))
			c.requireOutput(t, string(out), string(errs))
		})
	}
}
