package jobfile

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// Values have three levels: a role overrides the command line, which overrides the top of the file.
// A key replaces the value that it inherits, and null removes that. There are four exceptions:
//
//   - A repeated key that roles can have, such as env, keeps the inherited items with other names.
//     So {B: 3} over {A: 1, B: 2} gives A=1 and B=3.
//   - procs and shape replace each other, and so do gpus and devices.
//   - "image: null" also removes the inherited mounts.
//   - A level that switches restarts off loses the inherited keys that need them.

// A jobValue is the value of a key or a flag, and its origin.
type jobValue struct {
	parse.Place
	texts []string
	// isRemoved is true for null, which removes a default.
	isRemoved bool
}

// word returns the last text of a value, normalized as for a choice such as --restart.
func (v jobValue) word() string {
	if len(v.texts) == 0 {
		return ""
	}
	return parse.Word(v.texts[len(v.texts)-1])
}

// jobValues has the values of one level by their keys: those of the top of a file, of the command
// line or of a role.
type jobValues map[string]jobValue

func (values jobValues) has(key string) bool {
	_, ok := values[key]
	return ok
}

// isTyped reports whether the value of a key is from the command line.
func (values jobValues) isTyped(key string) bool {
	value, ok := values[key]
	return ok && value.File == ""
}

// commandLineValues returns the flags that are keys, as they were typed.
func commandLineValues(cmd *cobra.Command, commandLine []string) jobValues {
	values := jobValues{}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	_ = flags.ParseAll(commandLine, func(flag *pflag.Flag, text string) error { // cobra has accepted it
		if _, isKey := topKeys()[flag.Name]; isKey {
			values[flag.Name] = jobValue{texts: append(values[flag.Name].texts, text)}
		}
		return nil
	})
	return values
}

var (
	// displacedKeys maps a key to the alternative key whose inherited value it also removes.
	displacedKeys = map[string]string{"procs": "shape", "shape": "procs", "gpus": "devices", "devices": "gpus"}
	// restartKeys need a restart policy.
	restartKeys = []string{"backoff", "give-up-on", "max-restarts", "on-hang", "requeue", "restart-window", "standby"}
)

// over returns these values together with the defaults that they do not override.
func (values jobValues) over(defaults jobValues) jobValues {
	merged := maps.Clone(defaults)
	if values["image"].isRemoved {
		delete(merged, "mount")
		delete(merged, "writable")
	}
	for name, value := range values {
		if !value.isRemoved {
			delete(merged, displacedKeys[name])
		}
	}
	for name, value := range values {
		form := roleKeys()[name].form
		if form == formPairs || form == formRepeated {
			value.texts = addItems(name, defaults[name].texts, value.texts)
		}
		merged[name] = value
		if value.isRemoved {
			delete(merged, name)
		}
	}
	if merged.switchesRestartsOff(values) {
		merged.dropUnusedRestartKeys(values)
	}
	return merged
}

// switchesRestartsOff reports whether a level has switched the restarts of ranks off. own has the
// keys of that level, and values the result of the merge. It returns false if restart contradicts
// requeue, so that the flags still see and refuse both keys.
func (values jobValues) switchesRestartsOff(own jobValues) bool {
	if !own.has("restart") && !own.has("on-failure") && !own.has("requeue") {
		return false
	}
	requeues, _ := input.Bool(values["requeue"].word()) // the flag reports a wrong value
	choice := specflags.RestartChoice{
		Restart:      cmp.Or(values["restart"].word(), "never"),
		RestartGiven: values.has("restart"),
		Requeue:      requeues && !own.has("restart"), // a level's own restart decides alone
	}
	return choice.Ranks() == "never" && !choice.IsContradictory()
}

// dropUnusedRestartKeys removes the inherited keys that need restarts of ranks, since the flags
// would refuse them. With restart-job, most of them stay, and tune the restarts of the job.
func (values jobValues) dropUnusedRestartKeys(own jobValues) {
	restartsJob := values["on-failure"].word() == specflags.RestartJob
	for _, name := range restartKeys {
		tunesJob := restartsJob && name != "standby" && name != "requeue"
		if !own.has(name) && !tunesJob {
			delete(values, name)
		}
	}
}

// addItems merges the items of a repeated flag with its defaults. An item NAME=value replaces the
// default with the same NAME.
func addItems(flag string, defaults, items []string) []string {
	if len(defaults) == 0 {
		return items
	}
	if flag == "mount" { // a path may have "=", and the flag itself keeps one mount for each target
		return slices.Concat(defaults, items)
	}
	named := map[string]bool{}
	for _, item := range singleItems(flag, items) {
		name, _, _ := strings.Cut(item, "=")
		named[name] = true
	}
	kept := slices.DeleteFunc(singleItems(flag, defaults), func(item string) bool {
		name, _, _ := strings.Cut(item, "=")
		return named[name]
	})
	return append(kept, items...)
}

// singleItems splits the texts of a flag that may each have several items.
func singleItems(flag string, texts []string) (items []string) {
	if hasFlagForm(flag, flagdef.FormVariable) {
		return slices.Clone(texts)
	}
	if !hasFlagForm(flag, flagdef.FormLabels) {
		return parse.Items(strings.Join(texts, ","))
	}
	labels, err := parse.Labels(flag, texts)
	if err != nil {
		return slices.Clone(texts) // the flag reports it
	}
	for _, label := range labels {
		items = append(items, label.GetKey()+"="+escapeLabel(label.GetValue()))
	}
	return items
}

// asFlags gives the values to the flags of a new submit command, so that both are read by the same
// code. Warnings go to log.
func (values jobValues) asFlags(log io.Writer) (*specflags.Submit, *cobra.Command, error) {
	f, cmd := &specflags.Submit{}, &cobra.Command{Use: "submit"}
	f.Register(cmd)
	_ = cmd.Flags().Parse([]string{"--"}) // Request expects a -- before the program
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		flag := cmd.Flags().Lookup(name)
		if flag == nil {
			continue
		}
		var warnings strings.Builder
		cmd.SetErr(&warnings)
		for _, text := range value.texts {
			if err := flag.Value.Set(text); err != nil {
				return nil, nil, value.Errorf("%s %.80q: %w", name, text, err)
			}
			flag.Changed = true
		}
		if value.File != "" { // warnings about the command line are printed already
			_, _ = io.WriteString(log, strings.ReplaceAll(warnings.String(), "warning: --", "warning: "+value.Prefix()))
		}
	}
	cmd.SetErr(log)
	return f, cmd, nil
}
