package batch

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"muster/transport/form"
)

// This file rewords errors for the users of Slurm's commands.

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
