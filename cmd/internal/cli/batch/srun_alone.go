package batch

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
)

// runAlone is srun without a job: an allocation, and one step on all of it.
func runAlone(k *call) error {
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
		return code, nil
	}
	return code, err
}
