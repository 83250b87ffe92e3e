package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/need"
)

// slurmCase is the path of a shell script whose output under Slurm is recorded beside it.
// testdata/sbatch/prelude.bash has the rules for writing one.
type slurmCase string

// slurmCases returns the cases in a folder of testdata.
func slurmCases(t *testing.T, folder string) (cases []slurmCase) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join("testdata", folder, "*.sh"))
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		cases = append(cases, slurmCase(absolutePath(t, path)))
	}
	return cases
}

const slurmPrelude = "testdata/sbatch/prelude.bash"

func absolutePath(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	require.NoError(t, err)
	return path
}

func (c slurmCase) name() string { return strings.TrimSuffix(filepath.Base(string(c)), ".sh") }

func (c slurmCase) recording() string { return strings.TrimSuffix(string(c), ".sh") + ".out" }

func (c slurmCase) requireOutput(t *testing.T, out, errs string) {
	t.Helper()
	recorded, err := os.ReadFile(c.recording())
	require.NoError(t, err)
	require.Equal(t, string(recorded), out, "its standard error:\n%s", errs)
}

// patientLease is for tests that lose no host. Their agents idle cheaply.
var patientLease = []string{"--lease", "10s", "--report-interval", "2s"}

// sideBySide runs subtests of a pool at once. With t.Parallel they would queue after all other
// tests of the package, while their pool idles.
type sideBySide struct {
	t       *testing.T
	pool    *batchPool
	running errgroup.Group
}

// sideBySide returns an empty set of subtests. The caller defers its wait.
func (p *batchPool) sideBySide(t *testing.T) *sideBySide {
	const atOnce = 6 // more would starve the tests that run beside them
	s := &sideBySide{t: t, pool: p}
	s.running.SetLimit(atOnce)
	return s
}

func (s *sideBySide) run(name string, test func(*testing.T, *batchUser)) {
	s.running.Go(func() error {
		s.t.Run(name, func(t *testing.T) { test(t, s.pool.user(t)) })
		return nil
	})
}

func (s *sideBySide) wait() { _ = s.running.Wait() }

// TestSbatch_AnswersAsSlurm: scripts that were written for Slurm print the same under Muster.
func TestSbatch_AnswersAsSlurm(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	requireAnswersAsSlurm(t, "sbatch", 2*patience)
}

// TestSbatch_LongAnswersAsSlurm has the cases that wait for a time limit of a minute.
func TestSbatch_LongAnswersAsSlurm(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	requireAnswersAsSlurm(t, "sbatch/long", time.Minute+2*patience)
}

func requireAnswersAsSlurm(t *testing.T, folder string, limit time.Duration) {
	subtests := batchPoolOn(t, OneServer(t, patientLease...), 4).sideBySide(t)
	defer subtests.wait()
	for _, c := range slurmCases(t, folder) {
		subtests.run(c.name(), func(t *testing.T, u *batchUser) {
			u.limit = limit
			u.env = append(u.env, "NODE="+batchHostPrefix, "PRELUDE="+absolutePath(t, slurmPrelude), fmt.Sprint("CASE=", c))
			_, out, errs := u.try(`. "$PRELUDE"; . "$CASE"`)
			c.requireOutput(t, strings.ReplaceAll(out, batchHostPrefix, "v"), errs)
		})
	}
}
