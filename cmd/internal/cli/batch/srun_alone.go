package batch

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
)

// runAlone is srun without a job: an allocation, and one step on all of it.
func runAlone(k *call) error {
	if id := os.Getenv("SLURM_JOB_ID"); id != "" && !k.given.Has("quiet") { // it may be that of a real Slurm
		k.notef("SLURM_JOB_ID is ignored here, so this is a new job; for a step in that job, add --jobid=%.20q", id)
	}
	forgetEnclosingJob()
	for _, setting := range slurm.LoneSrunVariables(os.LookupEnv) {
		if k.given.Has(setting.Name) {
			_ = os.Unsetenv(setting.Origin) // the step would obey it, if only the job gets the option
		}
	}
	ofJob, ofStep := slurm.SplitLoneSrun(slices.Concat(slurm.LoneSrunVariables(os.LookupEnv), k.given))
	if err := k.check(ofStep); err != nil {
		return err
	}
	a, err := k.newAllocation(strings.ToValidUTF8(filepath.Base(k.args[0]), "?"), ofJob)
	if err != nil {
		return err
	}
	k.given = ofStep
	return a.run(a.runOnlyStep)
}

// runOnlyStep runs the step, and ends the job with its status.
func (a *allocation) runOnlyStep() (code int, err error) {
	a.printNotes()
	code, err = a.runStep(a.visit, slices.Concat(os.Environ(), a.visit.Variables()))
	if err != nil {
		code = base.ExitFailed
	}
	revocation := a.hold.Release(a.visit.StatusOf(code))
	if revocation != nil {
		a.reportRevocation() // that also explains a lost step
		if errors.Is(err, batchnode.ErrLost) {
			a.notef("error: the last output of the tasks may be missing")
		}
		return code, nil
	}
	return code, err
}
