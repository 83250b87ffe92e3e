package form

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// afterNumber checks a name that has its number elsewhere than after a final "-".
func afterNumber(prefix string, numbered bool, after *string) error {
	const field = "after_number"
	switch {
	case after == nil:
		return nil
	case !numbered:
		return Invalid(field, "the name is not numbered: set numbered")
	case utf8.RuneCountInString(prefix+*after) > fsm.MaxPrefixRunes:
		return Invalid(field, "the name is too long: use at most %d characters, not counting the number", fsm.MaxPrefixRunes)
	}
	return world(field, fsm.NumberedName(prefix, "1", after))
}

var withoutPlaceholders = strings.NewReplacer("%%", "", "%x", "", "%j", "", "%r", "", "%a", "")

// logFile checks the patterns of the files that get the output of a world.
func logFile(spec *musterv1.WorldSpec) error {
	return cmp.Or(outputFile(spec, "spec.log_file", spec.GetLogFile()), outputFile(spec, "spec.error_file", spec.GetErrorFile()))
}

func outputFile(spec *musterv1.WorldSpec, field, pattern string) error {
	if pattern == "" {
		return nil
	}
	hasSeveralHosts := spec.ProcsPerHost != 0 && spec.ProcsPerHost < fsm.MaxSize(spec)
	switch _, rest, isUnknown := strings.Cut(withoutPlaceholders.Replace(pattern), "%"); {
	case spec.Exec == nil:
		return Invalid(field, "only a world with a program has output")
	case isUnknown:
		return Invalid(field, "%.2q is unknown: use %%x for the name, %%j for the number, %%r for the rank, %%a for the task, or %%%%", "%"+rest)
	case slices.Contains([]string{"", ".", ".."}, pattern[strings.LastIndexByte(pattern, '/')+1:]):
		return Invalid(field, "%.80q is a directory: add the name of a file, such as %%x-%%r.out", pattern)
	case hasSeveralHosts && !fsm.LogFileUses(pattern, "%r"):
		return Invalid(field, "ranks on several hosts cannot append to one file: add %%r for the rank")
	}
	return path(field, pattern)
}

// LogFilesOfJob refuses a log file or an error file that several tasks or replicas of a valid job
// would share.
func LogFilesOfJob(spec *musterv1.JobSpec) error {
	for i, role := range spec.Roles {
		err := cmp.Or(outputFileOfRole(spec, i, "log_file", role.World.LogFile), outputFileOfRole(spec, i, "error_file", role.World.ErrorFile))
		if err != nil {
			return err
		}
	}
	return nil
}

// outputFileOfRole checks a pattern of the i-th role. name is that of its field.
func outputFileOfRole(spec *musterv1.JobSpec, i int, name, pattern string) error {
	role, field := spec.Roles[i], fmt.Sprintf("spec.roles[%d].world.%s", i, name)
	kind := strings.ReplaceAll(name, "_", " ")
	hasSame := func(other *musterv1.RoleSpec) bool {
		return other.World.LogFile == pattern || other.World.ErrorFile == pattern
	}
	switch hasNumber := fsm.LogFileUses(pattern, "%a"); {
	case pattern == "":
	case fsm.TasksOf(spec.Array) > 1 && !hasNumber:
		return Invalid(field, "tasks on several hosts cannot append to one %s: add %%a for the task", kind)
	case !fsm.LogFileUses(pattern, "%x") && (role.Replicas > 1 && !hasNumber || slices.ContainsFunc(spec.Roles[:i], hasSame)):
		return Invalid(field, "role %s: replicas on several hosts cannot append to one %s: add %%x for their names", role.Name, kind)
	}
	return nil
}
