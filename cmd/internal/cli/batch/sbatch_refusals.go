package batch

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"muster/cmd/internal/cli/specflags"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Servers name the fields of a request in their refusals, and submit names its flags. The user of
// sbatch has written neither, so this file finds the option or the #MUSTER line that is meant.

// sourcesOfField has the options of sbatch, and the flag of #MUSTER lines, that fill a field.
var sourcesOfField = map[string]struct{ options, flag string }{
	"labels":                   {"job-name comment account partition", "label"},
	"on":                       {"constraint partition", "on"},
	"hosts":                    {options: "nodelist nodefile"},
	"avoid_hosts":              {options: "exclude"},
	"resources":                {options: "ntasks ntasks-per-node cpus-per-task cpus-per-gpu mincpus mem mem-per-cpu mem-per-gpu"},
	"resources.gpus":           {options: "gres gpus gpus-per-node gpus-per-task ntasks-per-gpu"},
	"time_limit_ns":            {options: "time"},
	"deferral.begin_unix_ms":   {options: "begin"},
	"warn":                     {options: "signal"},
	"array":                    {options: "array"},
	"array.ranges":             {options: "array"},
	"array.at_once":            {options: "array"},
	"exec.working_directory":   {options: "chdir"},
	"exec.image.mounts":        {"container-mounts", "mount"},
	"exec.image.mounts.source": {"container-mounts", "mount"},
	"exec.image.mounts.target": {"container-mounts", "mount"},
}

// inTypedTerms rewords the refusal of an invalid request. Of others, it rewords the advice.
func (s *submission) inTypedTerms(err error) error {
	refusal := client.RefusalOf(err)
	if refusal.GetReason() == musterv1.Reason_REASON_CONTRADICTS {
		return s.withFlagOrigin(errors.New(batchAdvice(err.Error())))
	}
	field := regexp.MustCompile(`^(spec\.|roles\[\d+\]\.|world\.)+`).ReplaceAllString(refusal.GetField(), "")
	if refusal.GetReason() != musterv1.Reason_REASON_INVALID {
		return s.withFlagOrigin(err)
	}
	why := batchAdvice(specflags.RefusalText(refusal))
	sources := sourcesOfField[field]
	var typed []string
	for option := range strings.FieldsSeq(sources.options) {
		if s.given.Has(option) {
			typed = append(typed, "--"+option)
		}
	}
	inMusterLine := s.originOfFlag(sources.flag) != ""
	switch {
	case field == "exec.args":
		return fmt.Errorf("the arguments of the script: %s", why)
	case len(typed) == 1 && !inMusterLine:
		setting, _ := s.given.Last(strings.TrimPrefix(typed[0], "--"))
		return setting.Errorf("%s", why)
	case inMusterLine:
		typed = append(typed, "#MUSTER --"+sources.flag)
	case len(typed) == 0:
		return s.withFlagOrigin(errors.New(refusal.Message))
	}
	return fmt.Errorf("%s: in all, %s", strings.Join(typed, ", "), why)
}

// checkNodesEndTogether makes two refusals of the servers, which --test-only does not ask.
func checkNodesEndTogether(spec *musterv1.WorldSpec) error {
	switch {
	case spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		return errors.New("a batch script cannot replace single hosts: use --restart all")
	case spec.OnFailure == musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		return errors.New("the other hosts would outlive a failed batch script: omit --on-failure keep")
	}
	return nil
}

// originOfFlag returns the place of the last #MUSTER line with a flag; empty if there is none.
func (s *submission) originOfFlag(name string) string {
	for _, line := range slices.Backward(s.script.Muster) {
		_, cmd, _ := parseAsSubmit(line.Words, io.Discard) // musterLines has accepted it
		if cmd.Flags().Changed(name) {
			return line.Origin
		}
	}
	return ""
}
