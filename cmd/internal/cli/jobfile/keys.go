package jobfile

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
)

// keyForm is the form of the value of a key.
type keyForm int

const (
	formScalar     keyForm = iota
	formJoined             // a scalar, or a list that stands for its items with commas
	formRepeated           // a scalar, or a list that stands for a repeated flag
	formPairs              // as formRepeated, or a mapping that stands for NAME=value
	formCommand            // a list, or a script for the shell
	formConditions         // a mapping from roles to states, or roles that must complete
	formRoles
)

// A jobKey is a key of a job file.
type jobKey struct {
	form  keyForm
	usage string
	// flag is nil for a key that only files have.
	flag *pflag.Flag
	// isWholeJob is true for a key at the top that is not a default for roles.
	isWholeJob bool
}

// jobKeys has the keys of one level of a job file, by their names.
type jobKeys map[string]jobKey

// submitFlags returns the flags of submit, with the usages that their keys have.
var submitFlags = sync.OnceValue(func() *pflag.FlagSet {
	cmd := &cobra.Command{}
	flags := cmd.Flags()
	new(specflags.Submit).Register(cmd)
	flags.Lookup("on-failure").Usage = "action when a rank fails: " +
		"stop or keep the other ranks of its replica, or restart-job to restart the whole job (default: stop)"
	return flags
})

// topKeys returns the keys at the top of a job file: five that only files have, and the flags of
// submit that are not restricted to the command line.
var topKeys = sync.OnceValue(func() jobKeys {
	keys := jobKeys{
		"command":      {form: formCommand, usage: "program and arguments as a list, or a script for sh"},
		"replicas":     {usage: "number of replicas of the role (default: 1)"},
		"min-replicas": {usage: "minimum number of replicas that have not failed; with fewer, the job fails (default: all)"},
		"primary":      {form: formRepeated, usage: "roles that must complete for the job to complete (default: all)", isWholeJob: true},
		"roles":        {form: formRoles, usage: "roles of the job, keyed by name (default: a single role named main)", isWholeJob: true},
	}
	submitFlags().VisitAll(func(flag *pflag.Flag) {
		if specflags.CommandLineOnly.IsOn(flag) {
			return
		}
		keys[flag.Name] = jobKey{
			form: keyForms[flagdef.FormOf(flag)], usage: flag.Usage, flag: flag,
			isWholeJob: specflags.WholeJob.IsOn(flag),
		}
	})
	return keys
})

// roleKeys returns the keys of a role. There "after" names roles, whereas at the top it names jobs.
var roleKeys = sync.OnceValue(func() jobKeys {
	keys := maps.Clone(topKeys())
	maps.DeleteFunc(keys, func(_ string, key jobKey) bool { return key.isWholeJob })
	keys["after"] = jobKey{form: formConditions, usage: "roles to wait for, each mapped to live or completed; " +
		"a plain list waits for each role to complete"}
	return keys
})

// keyForms maps the form of a flag to the form of its key.
var keyForms = map[flagdef.Form]keyForm{
	flagdef.FormSingle: formScalar, flagdef.FormList: formJoined, flagdef.FormRepeated: formRepeated,
	flagdef.FormLabels: formPairs, flagdef.FormVariable: formPairs, flagdef.FormExports: formPairs,
}

// hasFlagForm reports whether key stands for a flag that was declared with the given form.
func hasFlagForm(key string, form flagdef.Form) bool {
	flag := topKeys()[key].flag
	return flag != nil && flagdef.FormOf(flag) == form
}

// foreignKeys maps the words of other schedulers to our keys, to suggest them in errors.
var foreignKeys = map[string]string{
	"args": "command", "cmd": "command", "entrypoint": "command", "run": "command", "script": "command",
	"chdir": "cwd", "workdir": "cwd", "working-dir": "cwd", "depends-on": "after", "dependency": "after",
	"environment": "env", "mem": "memory", "ntasks": "procs", "services": "roles", "tasks": "roles", "timeout": "time",
	"output": "log-file", "error": "error-file", "exclusive": "whole-hosts", "nodelist": "hosts", "exclude": "avoid-hosts",
	"container": "image", "container-image": "image", "container-mounts": "mount", "volumes": "mount",
}

// unknown returns the error for an item whose key is not among these.
func (keys jobKeys) unknown(item parse.Value) error {
	name := parse.OptionName(item.Key)
	nearest := foreignKeys[name]
	if _, ok := keys[nearest]; !ok {
		nearest = parse.Nearest(name, slices.Sorted(maps.Keys(keys)))
	}
	switch {
	case specflags.CommandLineOnly.IsOn(submitFlags().Lookup(name)):
		return item.Errorf("%s is not a job file key; pass --%[1]s on the command line", name)
	case topKeys()[name].isWholeJob:
		return item.Errorf("%s applies to the whole job; move it to the top of the file", name)
	case strings.Contains(name, ":"):
		return item.Errorf("unknown key %.80q; put a space after the colon", item.Key)
	}
	return item.Errorf("unknown key %.80q; the nearest known key is %s", item.Key, nearest)
}
