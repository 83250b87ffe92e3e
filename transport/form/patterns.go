package form

import (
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
		return Invalid(field, "the name gets no number: set numbered")
	case utf8.RuneCountInString(prefix+*after) > fsm.MaxPrefixRunes:
		return Invalid(field, "the name is too long: give at most %d runes besides the number", fsm.MaxPrefixRunes)
	}
	return world(field, fsm.NumberedName(prefix, "1", after))
}

var withoutPlaceholders = strings.NewReplacer("%%", "", "%x", "", "%j", "", "%r", "", "%a", "")

func logFile(spec *musterv1.WorldSpec) error {
	const field = "spec.log_file"
	pattern := spec.GetLogFile()
	if pattern == "" {
		return nil
	}
	switch _, rest, isUnknown := strings.Cut(withoutPlaceholders.Replace(pattern), "%"); {
	case spec.Exec == nil:
		return Invalid(field, "only a world with a program has output")
	case isUnknown:
		return Invalid(field, "%.2q is unknown: use %%x for the name, %%j for the number, %%r for the rank, %%a for the task, or %%%%", "%"+rest)
	case slices.Contains([]string{"", ".", ".."}, pattern[strings.LastIndexByte(pattern, '/')+1:]):
		return Invalid(field, "%.80q is a directory: add the name of a file, such as %%x-%%r.out", pattern)
	case fsm.SharesLogFile(spec) && spec.ProcsPerHost != 0 && spec.ProcsPerHost < fsm.MaxSize(spec):
		return Invalid(field, "ranks on several hosts cannot append to one file: add %%r for the rank")
	}
	return path(field, pattern)
}

// LogFilesOfJob refuses a log file that several tasks or replicas of a valid job would share.
func LogFilesOfJob(spec *musterv1.JobSpec) error {
	for i, role := range spec.Roles {
		field, pattern := fmt.Sprintf("spec.roles[%d].world.log_file", i), role.World.LogFile
		hasSame := func(other *musterv1.RoleSpec) bool { return other.World.LogFile == pattern }
		switch hasNumber := fsm.LogFileUses(pattern, "%a"); {
		case pattern == "":
		case fsm.TasksOf(spec.Array) > 1 && !hasNumber:
			return Invalid(field, "tasks on several hosts cannot append to one log file: add %%a for the task")
		case !fsm.LogFileUses(pattern, "%x") && (role.Replicas > 1 && !hasNumber || slices.ContainsFunc(spec.Roles[:i], hasSame)):
			return Invalid(field, "role %s: replicas on several hosts cannot append to one log file: add %%x for their names", role.Name)
		}
	}
	return nil
}
