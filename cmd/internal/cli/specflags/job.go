package specflags

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// RestartJob is the value of on-failure that only jobs have.
const RestartJob = "restart-job"

const maxFailedNeedsArray = "--max-failed needs --array: it counts failed tasks"

// JobRequest checks the flags that apply to a whole job. The result lacks the roles and the
// environment. placeOf returns where a flag was written.
func (f *Submit) JobRequest(cmd *cobra.Command, placeOf func(flag string) parse.Place) (_ *musterv1.SubmitJobRequest, err error) {
	spec := &musterv1.JobSpec{AfterNamesakes: f.afterNamesakes}
	req := &musterv1.SubmitJobRequest{Spec: spec, ReplaceEnded: f.world.replace, Deferral: f.deferral()}
	given := cmd.Flags().Changed
	if f.world.replace && !given("name") {
		return nil, placeOf("replace").Errorf("--replace needs --name: without it, each job gets a new name")
	}
	spec.Job, req.Numbered, req.AfterNumber, err = f.splitName(cmd)
	if err != nil {
		return nil, placeOf("name").Errorf("--name: %w", err)
	}
	if given("array") {
		spec.Array, err = parse.Array(f.array)
		if err != nil {
			return nil, placeOf("array").Errorf("%w", err)
		}
		spec.Array.MaxFailed = f.maxFailed
	} else if given("max-failed") {
		return nil, placeOf("max-failed").Errorf(maxFailedNeedsArray)
	}
	addDependencies := func(flag string, names []string) error {
		names, err := lookup.ExpandRanges(names)
		if err != nil {
			return placeOf(flag).Errorf("--%s: %w", flag, err)
		}
		if err := base.CheckWorlds(cmd, slices.DeleteFunc(slices.Clone(names), lookup.IsNumber)); err != nil {
			return placeOf(flag).Errorf("--%s: %w", flag, err)
		}
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			spec.After = append(spec.After, &musterv1.Dependency{
				Name: name, AnyEnd: flag == "after-any", OnlyFailure: flag == "after-failure", OnStart: flag == "after-start",
			})
		}
		return nil
	}
	return req, cmp.Or(
		addDependencies("after", f.after), addDependencies("after-any", f.afterAny),
		addDependencies("after-failure", f.afterFailure), addDependencies("after-start", f.afterStart),
	)
}

// IsPrivate returns --private, which applies to all roles of a job.
func (f *Submit) IsPrivate() bool { return f.world.private }

// TakeJobRestarts records and clears "on-failure: restart-job", which Request would refuse for a
// world. Call it before Request.
func (f *Submit) TakeJobRestarts() error {
	if f.world.onFailure == RestartJob {
		f.world.onFailure = ""
		f.world.restart.restartsJob = true
	}
	if _, err := parse.OnFailure(f.world.onFailure); err != nil {
		return fmt.Errorf("--on-failure %.80q: give stop, keep or %s", f.world.onFailure, RestartJob)
	}
	return nil
}

// JobRestarts returns how often and how a role restarts its job. Call it after Request.
func (f *Submit) JobRestarts() (uint32, *musterv1.RestartPolicy) {
	if r := &f.world.restart; r.restartsJob {
		return r.maxRestarts, r.jobPolicy
	}
	return 0, nil
}

// ResolvePaths resolves the relative paths of a job file against its directory dir, which is also
// where programs start by default. Paths that were typed on the command line stay as they are.
// Mounts may come from both places, so typedMounts lists the mounts of the command line.
func (f *Submit) ResolvePaths(dir string, isTyped func(flag string) bool, typedMounts []string) {
	f.world.program.image.resolvePaths(dir, isTyped("image"), typedMounts)
	if f.Upload != "" && !isTyped("upload") && !filepath.IsAbs(f.Upload) {
		f.Upload = input.Join(dir, f.Upload)
	}
	if f.Upload == "" && !isTyped("cwd") && !filepath.IsAbs(f.world.program.cwd) {
		f.world.program.cwd = input.Join(dir, f.world.program.cwd)
	}
}
