package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file defines which specs of jobs are valid, and how the worlds of a job are named and
// numbered. Nothing here reads the state, so clients run the same checks before they submit.
//
// A job has one of two forms. The name of each of its worlds is a stem, "-" and a number:
//
//	form          its worlds                      stem      number
//	job of roles  the replicas of each role       JOB-ROLE  0, 1, 2 and so on
//	array         the tasks of its only role      JOB       the index of the task
//
// An array lists the indexes of its tasks in ascending ranges, which may have gaps. The position of
// a task counts from 0 without gaps. So the array 0-4:2,7 has the indexes 0, 2, 4 and 7 at the
// positions 0 to 3.
//
// A condition makes a role wait until another role of the same job is live or has completed. A
// dependency makes the whole job wait for the end of another job or world.
//
// ValidateJob runs these checks in order, and the first refusal is the answer:
//
//  1. The job has a name, and 1 to MaxRoles roles.
//  2. checkRoleNames: the names of the roles are well-formed and distinct.
//  3. checkArray: an array has one role, and its ranges ascend.
//  4. checkRoles: each role has a command, fits the limits, and waits only for known roles.
//  5. checkPrivateRoles: all roles are private, or none is.
//  6. checkRoleCycles: no role waits for itself, directly or through others.
//  7. checkPrimary: the primary roles exist.
//  8. checkDependencyNames: the names of the dependencies are distinct.
//
// Later checks rely on earlier ones. The checks that need the state are in rules_job_submit.go.
// The script jobs_refusals.txt shows the refusals, and jobs_arrays.txt shows indexes with gaps.

const (
	// MaxRoles limits the roles of a job.
	MaxRoles = 64
	// MaxReplicas limits the replicas of all roles of a job together. One entry creates their worlds.
	MaxReplicas = 1024
	// MaxTasks limits the tasks of an array.
	MaxTasks = 1_000_000
)

// ValidateJob refuses a job that no cluster can run. The field of the refusal is a path such as
// "spec.roles[2].after[0]". The cluster also checks each role as it checks a world.
func ValidateJob(spec *musterv1.JobSpec) *musterv1.Refusal {
	if name := spec.GetJob(); !fitsWorldName(name) {
		return invalidJob("spec.job", "the name of the job has %d bytes: must be 1 to %d", len(name), MaxName)
	}
	if n := len(spec.GetRoles()); n == 0 || n > MaxRoles {
		return invalidJob("spec.roles", "the job has %d roles: must be 1 to %d", n, MaxRoles)
	}
	checks := []func(*musterv1.JobSpec) *musterv1.Refusal{
		checkRoleNames, checkArray, checkRoles, checkPrivateRoles, checkMailOfRoles, checkRoleCycles, checkPrimary, checkDependencyNames,
	}
	for _, check := range checks {
		if refusal := check(spec); refusal != nil {
			return refusal
		}
	}
	return nil
}

// invalidJob returns the refusal of an invalid field in the spec of a job.
func invalidJob(field, format string, args ...any) *musterv1.Refusal {
	return refuseField(musterv1.Reason_REASON_INVALID, field, format, args...).GetRefusal()
}

// roleField returns the path of a field of the i-th role.
func roleField(i int, field string) string { return fmt.Sprintf("spec.roles[%d].%s", i, field) }

// BlameRole turns the refusal of a world into that of the i-th role of a job. It changes the path
// of the field, and puts the name of the role before the message.
func BlameRole(r *musterv1.Refusal, spec *musterv1.JobSpec, i int) {
	if r.Field == "labels" { // labels are part of the role, and not of its world's spec
		r.Field = roleField(i, r.Field)
	} else if r.Field != "" {
		r.Field = roleField(i, "world."+strings.TrimPrefix(r.Field, "spec."))
	}
	r.Message = clip("role " + spec.Roles[i].Name + ": " + r.Message)
}

// checkRoleNames refuses a malformed name of a role, and a name that two roles have.
func checkRoleNames(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, role := range spec.Roles {
		name := role.GetName()
		switch {
		case !isJobRoleName(name):
			return invalidJob(roleField(i, "name"),
				"role %+.80q: use an ASCII letter, then letters, digits, '_' and '-'", name)
		case roleIndex(spec, name) < i:
			return invalidJob(roleField(i, "name"), "role %s is given twice: rename one", name)
		}
	}
	return nil
}

// isJobRoleName reports whether a name is short enough, and is an ASCII letter followed by ASCII
// letters, digits, "_" and "-".
func isJobRoleName(name string) bool {
	if len(name) > id.MaxNameRunes || !consistsOf(name, "_-") { // consistsOf excludes the empty name
		return false
	}
	return !strings.ContainsAny(name[:1], "0123456789_-")
}

// checkArray refuses an array that has settings for replicas, or invalid ranges. It accepts any job
// that is no array.
func checkArray(spec *musterv1.JobSpec) *musterv1.Refusal {
	array := spec.Array
	if array == nil {
		return nil
	}
	role := spec.Roles[0]
	hasReplicas := role.Replicas > 1 || role.MinReplicas != nil
	restartsJob := role.JobRestarts > 0 || role.JobRestart != nil
	switch {
	case len(spec.Roles) > 1:
		return invalidJob("spec.array", "an array has one role, and this job has %d", len(spec.Roles))
	case hasReplicas || restartsJob:
		return invalidJob("spec.array",
			"the tasks of an array are independent: it takes no replicas, min-replicas or restart-job")
	case len(array.Ranges) == 0 || len(array.Ranges) > maxRanges:
		return invalidJob("spec.array.ranges", "the array has %d ranges: must be 1 to %d", len(array.Ranges), maxRanges)
	case array.AtOnce > MaxTasks:
		return invalidJob("spec.array.at_once", "%d tasks at once: at most %d", array.AtOnce, MaxTasks)
	}
	return checkArrayRanges(array.Ranges)
}

// maxRanges limits the ranges of an array.
const maxRanges = 4096

// checkArrayRanges refuses ranges that are empty, overlap, descend or have too many tasks together.
func checkArrayRanges(ranges []*musterv1.Array_Range) *musterv1.Refusal {
	tasks := uint64(0)
	for i, r := range ranges {
		field := fmt.Sprintf("spec.array.ranges[%d]", i)
		switch {
		case r == nil || r.Last < r.First:
			return invalidJob(field, "the range %d-%d ends before it begins", r.GetFirst(), r.GetLast())
		case i > 0 && r.First <= lastIndexOfRange(ranges[i-1]):
			return invalidJob(field, "index %d follows %d: ranges must ascend, without overlap",
				r.First, lastIndexOfRange(ranges[i-1]))
		}
		tasks += sizeOfRange(r)
	}
	if tasks > MaxTasks {
		return invalidJob("spec.array", "the array has %d tasks: at most %d; let each task do more", tasks, MaxTasks)
	}
	return nil
}

// maxCopiedSpecs bounds the bytes that one entry copies into the records of replicas.
const maxCopiedSpecs = 16 << 20

// checkRoles checks one role after the other. MaxReplicas and maxCopiedSpecs apply to the sum over
// all roles, so their refusals name the role at which the sum becomes too great.
func checkRoles(spec *musterv1.JobSpec) *musterv1.Refusal {
	var allReplicas, copiedBytes uint64
	for i, role := range spec.Roles {
		replicas := replicasOf(role)
		allReplicas += uint64(replicas)
		copiedBytes += uint64(replicas) * uint64(proto.Size(role))
		switch {
		case role.World.GetExec() == nil:
			return invalidJob(roleField(i, "world.exec"), "role %s has no command: give it one", role.Name)
		case role.World.World != "" || role.World.Environment != nil:
			return invalidJob(roleField(i, "world"),
				"role %s names a world or an environment: the job sets both", role.Name)
		case allReplicas > MaxReplicas:
			return invalidJob(roleField(i, "replicas"),
				"the job would have %d replicas: at most %d; use more procs, or an array", allReplicas, MaxReplicas)
		case copiedBytes > maxCopiedSpecs:
			return invalidJob(roleField(i, "replicas"),
				"the settings of all replicas have more than %s: shorten commands and variables",
				PrintMemory(maxCopiedSpecs))
		case role.GetMinReplicas() > replicas:
			return invalidJob(roleField(i, "min_replicas"),
				"role %s needs at least %d replicas, and has only %d", role.Name, *role.MinReplicas, replicas)
		}
		if refusal := checkRoleSettings(spec, i); refusal != nil {
			return refusal
		}
	}
	return nil
}

// checkRoleSettings runs the remaining checks of the i-th role, which is known to have a command.
func checkRoleSettings(spec *musterv1.JobSpec, i int) *musterv1.Refusal {
	role := spec.Roles[i]
	refusal := cmp.Or(checkReplicaNames(spec, role), checkRoleConditions(spec, i), checkPlaceholders(spec, i))
	if refusal != nil {
		return refusal
	}
	if refusal := checkJobRestartPolicy(role, i); refusal != nil {
		return refusal
	}
	refusal = cmp.Or(checkMpirun(role.World), checkMPI(role.World.Exec, role.World.Restart)).GetRefusal()
	if refusal != nil {
		BlameRole(refusal, spec, i)
	}
	return refusal
}

// checkReplicaNames refuses a job whose name leaves no room for the names of a role's worlds. The
// world with the greatest number has the longest name.
func checkReplicaNames(spec *musterv1.JobSpec, role *musterv1.RoleSpec) *musterv1.Refusal {
	last := replicasOf(role) - 1
	if spec.Array != nil {
		last = indexOfTask(spec.Array, TasksOf(spec.Array)-1)
	}
	name := ReplicaName(spec, role, last)
	if runes := utf8.RuneCountInString(name); runes > id.MaxNameRunes {
		return invalidJob("spec.job",
			"the name is too long for its worlds: %s has %d characters, and a world at most %d; shorten it",
			name, runes, id.MaxNameRunes)
	}
	return nil
}

// A condition waits for one of these states of another role.
const (
	untilLive      = musterv1.RoleCondition_UNTIL_LIVE
	untilCompleted = musterv1.RoleCondition_UNTIL_COMPLETED
)

// checkRoleConditions refuses a condition of the i-th role that names an unknown role or state. It
// also refuses a second condition about the same role.
func checkRoleConditions(spec *musterv1.JobSpec, i int) *musterv1.Refusal {
	role := spec.Roles[i]
	for k, c := range role.After {
		field := roleField(i, fmt.Sprintf("after[%d]", k))
		switch {
		case roleIndex(spec, c.GetRole()) < 0:
			return invalidJob(field, "role %s waits for the unknown role %+.80q: the job has %s",
				role.Name, c.GetRole(), roleNames(spec))
		case c.Until != untilLive && c.Until != untilCompleted:
			return invalidJob(field, "role %s must wait until %s is live or completed", role.Name, c.Role)
		case waitsForRole(role.After[:k], c.Role):
			return invalidJob(field, "role %s waits for %s twice: give one condition", role.Name, c.Role)
		}
	}
	return nil
}

// waitsForRole reports whether one of the conditions names a role.
func waitsForRole(conditions []*musterv1.RoleCondition, role string) bool {
	return slices.ContainsFunc(conditions, func(c *musterv1.RoleCondition) bool { return c.Role == role })
}

// checkPlaceholders refuses the i-th role if it uses the address or port of a role for which it
// does not wait. That role may not run yet. Text of the same form that names no role of the job is
// left to the program.
func checkPlaceholders(spec *musterv1.JobSpec, i int) *musterv1.Refusal {
	role := spec.Roles[i]
	for _, other := range spec.Roles {
		field := placeholderField(role.World.Exec, other.Name)
		if field != "" && !waitsForRole(role.After, other.Name) {
			return invalidJob(roleField(i, "world.exec."+field),
				"role %s uses the address or port of %s, but does not wait for it: add `after: {%[2]s: live}`",
				role.Name, other.Name)
		}
	}
	return nil
}

// placeholderField returns the field of a program that uses the address or port of a role; empty if
// none does.
func placeholderField(exec *musterv1.Exec, role string) string {
	address, port := placeholders(role)
	uses := func(text string) bool { return strings.Contains(text, address) || strings.Contains(text, port) }
	switch {
	case slices.ContainsFunc(exec.GetArgs(), uses):
		return "args"
	case slices.ContainsFunc(exec.GetVariables(), func(v *musterv1.Label) bool { return uses(v.GetValue()) }):
		return "variables"
	}
	return ""
}

// placeholders returns the texts that stand for the address and the port of a role.
func placeholders(role string) (address, port string) {
	return "${" + role + ".address}", "${" + role + ".port}"
}

// checkJobRestartPolicy refuses an invalid policy by which the i-th role restarts its job. The
// policy must be valid for a world that restarts all its ranks, at most JobRestarts times.
func checkJobRestartPolicy(role *musterv1.RoleSpec, i int) *musterv1.Refusal {
	if role.JobRestart == nil {
		return nil
	}
	policy := proto.CloneOf(role.JobRestart)
	policy.Ranks = musterv1.RestartPolicy_RANKS_ALL
	policy.MaxRestarts = role.JobRestarts
	// Omits 34 fields.
	if out := checkRestartPolicy(&musterv1.WorldSpec{Exec: role.World.Exec, Restart: policy}); out != nil {
		return invalidJob(roleField(i, "job_restart"), "role %s: %s", role.Name, out.GetRefusal().Message)
	}
	return nil
}

// checkRoleCycles refuses roles that wait for each other. It follows the conditions depth first,
// and names the condition that closes the cycle.
func checkRoleCycles(spec *musterv1.JobSpec) *musterv1.Refusal {
	leadsToNoCycle := make([]bool, len(spec.Roles))
	// path has the names of the roles through which the search has reached the i-th role.
	var visit func(i int, path []string) *musterv1.Refusal
	visit = func(i int, path []string) *musterv1.Refusal {
		if leadsToNoCycle[i] {
			return nil
		}
		path = append(path, spec.Roles[i].Name)
		for k, c := range spec.Roles[i].After {
			if first := slices.Index(path, c.Role); first >= 0 {
				return invalidJob(roleField(i, fmt.Sprintf("after[%d]", k)),
					"the roles wait in a circle: %s after %s; remove one condition",
					strings.Join(path[first:], " after "), c.Role)
			}
			if refusal := visit(roleIndex(spec, c.Role), path); refusal != nil {
				return refusal
			}
		}
		leadsToNoCycle[i] = true
		return nil
	}
	for i := range spec.Roles {
		if refusal := visit(i, nil); refusal != nil {
			return refusal
		}
	}
	return nil
}

// checkPrimary refuses a primary role that is unknown or listed twice.
func checkPrimary(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, name := range spec.Primary {
		field := fmt.Sprintf("spec.primary[%d]", i)
		switch {
		case roleIndex(spec, name) < 0:
			return invalidJob(field, "the primary role %+.80q is unknown: the job has %s", name, roleNames(spec))
		case slices.Index(spec.Primary, name) < i:
			return invalidJob(field, "the primary role %s is given twice", name)
		}
	}
	return nil
}

// maxDependencies limits the jobs and worlds for which one job waits.
const maxDependencies = 64

// checkDependencyNames refuses too many dependencies, and a name that is empty, too long or listed
// twice. It also refuses two conditions for one name. Only a submission can check that it exists.
func checkDependencyNames(spec *musterv1.JobSpec) *musterv1.Refusal {
	if n := len(spec.After); n > maxDependencies {
		return invalidJob("spec.after", "the job waits for %d others: at most %d", n, maxDependencies)
	}
	for i, d := range spec.After {
		field := fmt.Sprintf("spec.after[%d]", i)
		hasSameName := func(other *musterv1.Dependency) bool { return other.Name == d.Name }
		switch {
		case !fitsWorldName(d.GetName()):
			return invalidJob(field, "the name of a dependency has %d bytes: must be 1 to %d",
				len(d.GetName()), MaxName)
		case slices.ContainsFunc(spec.After[:i], hasSameName):
			return invalidJob(field, "the job waits for %s twice: name it once", d.Name)
		case d.AnyEnd && d.OnlyFailure:
			return invalidJob(field, "the job waits both for any end and for a failure of %s: choose one", d.Name)
		case d.OnStart && (d.AnyEnd || d.OnlyFailure):
			return invalidJob(field, "the job waits both for the start and for the end of %s: choose one", d.Name)
		}
	}
	return nil
}

// Roles, and the names of their worlds.

// roleIndex returns the index of the first role with a name; -1 if the job has none.
func roleIndex(spec *musterv1.JobSpec, name string) int {
	return slices.IndexFunc(spec.GetRoles(), func(r *musterv1.RoleSpec) bool { return r.GetName() == name })
}

// roleNames lists the roles of a job for a message.
func roleNames(spec *musterv1.JobSpec) string {
	var names []string
	for _, r := range spec.Roles {
		names = append(names, r.Name)
	}
	return printNames(names)
}

// replicasOf returns the number of replicas of a role, which is 1 unless the spec sets it. For the
// role of an array it is 1, however many tasks there are.
func replicasOf(role *musterv1.RoleSpec) uint32 { return max(role.GetReplicas(), 1) }

// stemOf returns the part that the names of a role's worlds have before "-" and their number.
func stemOf(spec *musterv1.JobSpec, role *musterv1.RoleSpec) string {
	if spec.Array != nil {
		return spec.Job
	}
	return spec.Job + "-" + role.Name
}

// ReplicaName returns the name of the world of a replica, or of the task with an index.
func ReplicaName(spec *musterv1.JobSpec, role *musterv1.RoleSpec, number uint32) string {
	return stemOf(spec, role) + "-" + strconv.FormatUint(uint64(number), 10)
}

// splitReplicaName undoes ReplicaName. ok is false if the name has another form, for example if its
// number has a leading zero.
func splitReplicaName(name string) (stem string, number uint32, ok bool) {
	dash := strings.LastIndexByte(name, '-')
	if dash < 0 {
		return "", 0, false
	}
	digits := name[dash+1:]
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || strconv.FormatUint(n, 10) != digits {
		return "", 0, false
	}
	return name[:dash], uint32(n), true
}

// The indexes and positions of tasks. These functions need valid ranges.

// stepOf returns the distance between the indexes of a range.
func stepOf(r *musterv1.Array_Range) uint32 { return max(r.Step, 1) }

// sizeOfRange returns the number of indexes in a range. That may be one more than a uint32 holds.
func sizeOfRange(r *musterv1.Array_Range) uint64 { return uint64((r.Last-r.First)/stepOf(r)) + 1 }

// lastIndexOfRange returns the greatest index in a range. It is below r.Last if the steps miss it.
func lastIndexOfRange(r *musterv1.Array_Range) uint32 { return r.Last - (r.Last-r.First)%stepOf(r) }

// TasksOf returns the number of tasks of a valid array; 0 if the array is nil.
func TasksOf(array *musterv1.Array) (n uint32) {
	for _, r := range array.GetRanges() {
		n += uint32(sizeOfRange(r))
	}
	return n
}

// indexOfTask returns the index of the task at a position, which must exist.
func indexOfTask(array *musterv1.Array, position uint32) uint32 {
	for _, r := range array.Ranges {
		if uint64(position) < sizeOfRange(r) {
			return r.First + position*stepOf(r)
		}
		position -= uint32(sizeOfRange(r))
	}
	panic("the array has no task at this position")
}

// positionOfTask returns the number of tasks with a smaller index, and whether a task has this
// index. If none has, the result is the position at which the greater indexes begin.
func positionOfTask(array *musterv1.Array, index uint32) (position uint32, found bool) {
	for _, r := range array.Ranges {
		if index < r.First {
			return position, false
		}
		if index <= lastIndexOfRange(r) {
			offset := index - r.First
			position += offset / stepOf(r)
			if offset%stepOf(r) != 0 { // the index lies between two tasks of the range
				return position + 1, false
			}
			return position, true
		}
		position += uint32(sizeOfRange(r))
	}
	return position, false
}
