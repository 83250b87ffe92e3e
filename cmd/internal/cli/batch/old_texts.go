package batch

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
)

// Rules before version 5 say only in words why a job waits or has failed, and so do the records
// that they have left in the history. Released words never change, so they are safe to match.

// guessObstacle stands in for JobSummary.obstacle.
func guessObstacle(reason string) musterv1.JobSummary_Obstacle {
	switch {
	case strings.HasPrefix(reason, "waits for the end of "):
		return musterv1.JobSummary_OBSTACLE_DEPENDENCY
	case strings.Contains(reason, "earlier job"):
		return musterv1.JobSummary_OBSTACLE_TURN
	}
	return musterv1.JobSummary_OBSTACLE_ROOM
}

// hasUnclearFailure reports whether a summary leaves open if its exit code is the program's own, or
// Muster's code for a time limit, a lost host or a signal.
func hasUnclearFailure(job *musterv1.JobSummary) bool {
	isAmbiguous := job.ExitCode == fsm.ExitTimeLimit || job.ExitCode == fsm.ExitHostFault || job.ExitCode > signalCodeBase
	return isAmbiguous && job.Status == musterv1.Status_STATUS_FAILED && job.Failure == musterv1.Failure_FAILURE_UNSPECIFIED
}

// endOfProgram matches the cluster's words for an exit. A reason may also quote the program's
// output, but only after those words, so the first match is the cluster's.
var endOfProgram = regexp.MustCompile(`exited with code|was ended by|out of memory`)

// guessFailure stands in for the field failure of a summary or a task. reason may be empty.
func guessFailure(code uint32, reason string) musterv1.Failure {
	const maxSignal = 64
	switch words := endOfProgram.FindString(reason); {
	case strings.HasPrefix(reason, "it waited for "):
		return musterv1.Failure_FAILURE_DEPENDENCY
	case words == "exited with code": // the code is the program's own
	case words == "out of memory":
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case code == fsm.ExitTimeLimit:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case code == fsm.ExitHostFault:
		return musterv1.Failure_FAILURE_HOST
	case code > signalCodeBase && code <= signalCodeBase+maxSignal:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}

// failureOfCause stands in for WorldView.failure. cause may be nil.
func failureOfCause(cause *musterv1.Cause) musterv1.Failure {
	switch fault := cause.GetFault(); {
	case fault == musterv1.Cause_FAULT_TIME_LIMIT:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case fault == musterv1.Cause_FAULT_HOST, fault == musterv1.Cause_FAULT_REGISTRY:
		return musterv1.Failure_FAILURE_HOST
	case strings.HasPrefix(cause.GetExit().GetFailure(), "out of memory"):
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case cause.GetExit().GetSignal() != 0:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}

// The rest of this file rewords errors for the users of Slurm's commands.

func batchAdvice(text string) string {
	return form.BatchAdvice(text)
}

// withFlagOrigin prefixes an error with the place of the #MUSTER line whose flag it names, if any.
func (s *submission) withFlagOrigin(err error) error {
	if err == nil {
		return nil
	}
	why, isAboutImage := strings.CutPrefix(err.Error(), "--image: ")
	setting, isGiven := s.given.Last("container-image")
	if isAboutImage && isGiven { // see imageFlags
		return setting.Errorf("%s", why)
	}
	for _, match := range regexp.MustCompile(`--([a-z][a-z-]*)`).FindAllStringSubmatch(err.Error(), -1) {
		origin := s.originOfFlag(match[1])
		if origin != "" {
			return fmt.Errorf("%s: %w", origin, err)
		}
	}
	return err
}

// withDependencyOption names --dependency in an error about the list of dependencies. Those words
// come from fsm.ValidateJob in this process, and not from a server.
func (s *submission) withDependencyOption(err error) error {
	const subject = "the job waits for "
	_, rest, isAboutList := strings.Cut(err.Error(), subject)
	setting, isGiven := s.given.Last("dependency")
	if !isAboutList || !isGiven {
		return err
	}
	return setting.Errorf("%s%s", subject, rest)
}

// explainSubmitFlag rewords the error of a command, if its unknown option is a flag of submit.
func explainSubmitFlag(command, text string) string {
	start, isUnknown := strings.CutSuffix(text, ": check its spelling")
	if !isUnknown || !slices.Contains([]string{"sbatch", "salloc", "srun"}, command) {
		return text
	}
	_, flag, _ := strings.Cut(strings.TrimSuffix(start, `"`), `option "--`)
	_, submit, _ := parseAsSubmit(nil, io.Discard)
	switch {
	case submit.Flags().Lookup(flag) == nil:
		return text
	case optionsForFlags[flag] != "":
		return fmt.Sprintf("%s: that is a flag of 'muster submit'; sbatch has --%s", start, optionsForFlags[flag])
	case slices.Contains(strings.Fields(notInMusterLines), flag):
		return start + ": only 'muster submit' has that flag"
	}
	return fmt.Sprintf("%s: give it in a line '#MUSTER --%s' at the top of a script for sbatch", start, flag)
}

// withSlurmOptions replaces the flags of submit in a reason of the cluster.
func withSlurmOptions(why string) string {
	return strings.NewReplacer("--memory", "--mem", "--cwd", "--chdir").Replace(why)
}

// withUploadLine rewords the advice for a script that is too large.
func withUploadLine(err error) error {
	return errors.New(strings.Replace(err.Error(), "with --upload", "with '#MUSTER --upload DIR'", 1))
}

// withoutFlag returns the error of a parser without the flag and its quoted value.
func withoutFlag(err error) string {
	_, why, _ := strings.Cut(err.Error(), `": `)
	return why
}
