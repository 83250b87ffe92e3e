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

const (
	// MaxRoles limits the roles of a job.
	MaxRoles = 64
	// MaxReplicas limits the replicas of all roles of a job together. One entry creates their worlds.
	MaxReplicas = 1024
	// MaxTasks limits the tasks of an array.
	MaxTasks = 1_000_000

	maxRanges       = 4096
	maxDependencies = 64
	// maxCopiedSpecs bounds the bytes that one entry copies into the records of replicas.
	maxCopiedSpecs = 16 << 20

	untilLive      = musterv1.RoleCondition_UNTIL_LIVE
	untilCompleted = musterv1.RoleCondition_UNTIL_COMPLETED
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
	for _, check := range []func(*musterv1.JobSpec) *musterv1.Refusal{
		checkRoleNames, checkArray, checkRoles, checkPrivateRoles, checkCircles, checkPrimary, checkDependencyNames,
	} {
		if refusal := check(spec); refusal != nil {
			return refusal
		}
	}
	return nil
}

func invalidJob(field, format string, args ...any) *musterv1.Refusal {
	return refuseField(musterv1.Reason_REASON_INVALID, field, format, args...).GetRefusal()
}

func roleField(i int, rest string) string { return fmt.Sprintf("spec.roles[%d].%s", i, rest) }

// roleIndex returns the index of a role; -1 if the job has none of that name.
func roleIndex(spec *musterv1.JobSpec, name string) int {
	return slices.IndexFunc(spec.GetRoles(), func(r *musterv1.RoleSpec) bool { return r.GetName() == name })
}

func roleNames(spec *musterv1.JobSpec) string {
	var names []string
	for _, r := range spec.Roles {
		names = append(names, r.Name)
	}
	return printNames(names)
}

func replicasOf(role *musterv1.RoleSpec) uint32 { return max(role.GetReplicas(), 1) }

// stemOf returns what the names of a role's worlds have before "-" and their number.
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

func checkRoleNames(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, role := range spec.Roles {
		switch name := role.GetName(); {
		case len(name) > id.MaxNameRunes || !consistsOf(name, "_-") || strings.ContainsAny(name[:1], "0123456789_-"):
			return invalidJob(roleField(i, "name"), "role %+.80q: use an ASCII letter, then letters, digits, '_' and '-'", name)
		case roleIndex(spec, name) < i:
			return invalidJob(roleField(i, "name"), "role %s is given twice: rename one", name)
		}
	}
	return nil
}

func checkRoles(spec *musterv1.JobSpec) *musterv1.Refusal {
	var worlds, bytes uint64
	for i, role := range spec.Roles {
		n := replicasOf(role)
		worlds += uint64(n)
		bytes += uint64(n) * uint64(proto.Size(role))
		switch {
		case role.World.GetExec() == nil:
			return invalidJob(roleField(i, "world.exec"), "role %s has no command: give it one", role.Name)
		case role.World.World != "" || role.World.Environment != nil:
			return invalidJob(roleField(i, "world"), "role %s names a world or an environment: the job sets both", role.Name)
		case worlds > MaxReplicas:
			return invalidJob(roleField(i, "replicas"), "the job would have %d replicas: at most %d; use more procs, or an array",
				worlds, MaxReplicas)
		case bytes > maxCopiedSpecs:
			return invalidJob(roleField(i, "replicas"), "the settings of all replicas have more than %s: shorten commands and variables",
				PrintMemory(maxCopiedSpecs))
		case role.GetMinReplicas() > n:
			return invalidJob(roleField(i, "min_replicas"), "role %s needs at least %d replicas, and has only %d", role.Name, *role.MinReplicas, n)
		}
		if refusal := cmp.Or(checkReplicaNames(spec, role), checkConditions(spec, i), checkPlaceholders(spec, i)); refusal != nil {
			return refusal
		}
		if p := proto.CloneOf(role.JobRestart); p != nil {
			p.Ranks, p.MaxRestarts = musterv1.RestartPolicy_RANKS_ALL, role.JobRestarts
			if out := checkRestartPolicy(&musterv1.WorldSpec{Exec: role.World.Exec, Restart: p}); out != nil {
				return invalidJob(roleField(i, "job_restart"), "role %s: %s", role.Name, out.GetRefusal().Message)
			}
		}
		if refusal := cmp.Or(checkMpirun(role.World), checkMPI(role.World.Exec, role.World.Restart)).GetRefusal(); refusal != nil {
			BlameRole(refusal, spec, i)
			return refusal
		}
	}
	return nil
}

func checkReplicaNames(spec *musterv1.JobSpec, role *musterv1.RoleSpec) *musterv1.Refusal {
	last := replicasOf(role) - 1
	if spec.Array != nil {
		last = indexOfTask(spec.Array, TasksOf(spec.Array)-1)
	}
	if name := ReplicaName(spec, role, last); utf8.RuneCountInString(name) > id.MaxNameRunes {
		return invalidJob("spec.job", "the name is too long for its worlds: %s has %d characters, and a world at most %d; shorten it",
			name, utf8.RuneCountInString(name), id.MaxNameRunes)
	}
	return nil
}

func checkConditions(spec *musterv1.JobSpec, i int) *musterv1.Refusal {
	role := spec.Roles[i]
	for k, c := range role.After {
		switch field := roleField(i, fmt.Sprintf("after[%d]", k)); {
		case roleIndex(spec, c.GetRole()) < 0:
			return invalidJob(field, "role %s waits for the unknown role %+.80q: the job has %s", role.Name, c.GetRole(), roleNames(spec))
		case c.Until != untilLive && c.Until != untilCompleted:
			return invalidJob(field, "role %s must wait until %s is live or completed", role.Name, c.Role)
		case waitsFor(role.After[:k], c.Role):
			return invalidJob(field, "role %s waits for %s twice: give one condition", role.Name, c.Role)
		}
	}
	return nil
}

func waitsFor(conditions []*musterv1.RoleCondition, role string) bool {
	return slices.ContainsFunc(conditions, func(c *musterv1.RoleCondition) bool { return c.Role == role })
}

// checkPlaceholders refuses the address of a role that may not run yet. Text of the same form that
// names no role is left to the program.
func checkPlaceholders(spec *musterv1.JobSpec, i int) *musterv1.Refusal {
	role := spec.Roles[i]
	for _, other := range spec.Roles {
		if field := placeholderField(role.World.Exec, other.Name); field != "" && !waitsFor(role.After, other.Name) {
			return invalidJob(roleField(i, "world.exec."+field),
				"role %s uses the address or port of %s, but does not wait for it: add `after: {%[2]s: live}`", role.Name, other.Name)
		}
	}
	return nil
}

// placeholders returns the texts that stand for the address and the port of a role.
func placeholders(role string) (address, port string) {
	return "${" + role + ".address}", "${" + role + ".port}"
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

// checkCircles refuses roles that wait for each other.
func checkCircles(spec *musterv1.JobSpec) *musterv1.Refusal {
	cleared := make([]bool, len(spec.Roles))
	var visit func(i int, path []string) *musterv1.Refusal
	visit = func(i int, path []string) *musterv1.Refusal {
		if cleared[i] {
			return nil
		}
		path = append(path, spec.Roles[i].Name)
		for k, c := range spec.Roles[i].After {
			if first := slices.Index(path, c.Role); first >= 0 {
				return invalidJob(roleField(i, fmt.Sprintf("after[%d]", k)), "the roles wait in a circle: %s after %s; remove one condition",
					strings.Join(path[first:], " after "), c.Role)
			}
			if refusal := visit(roleIndex(spec, c.Role), path); refusal != nil {
				return refusal
			}
		}
		cleared[i] = true
		return nil
	}
	for i := range spec.Roles {
		if refusal := visit(i, nil); refusal != nil {
			return refusal
		}
	}
	return nil
}

func checkPrimary(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, name := range spec.Primary {
		switch field := fmt.Sprintf("spec.primary[%d]", i); {
		case roleIndex(spec, name) < 0:
			return invalidJob(field, "the primary role %+.80q is unknown: the job has %s", name, roleNames(spec))
		case slices.Index(spec.Primary, name) < i:
			return invalidJob(field, "the primary role %s is given twice", name)
		}
	}
	return nil
}

func checkDependencyNames(spec *musterv1.JobSpec) *musterv1.Refusal {
	if n := len(spec.After); n > maxDependencies {
		return invalidJob("spec.after", "the job waits for %d others: at most %d", n, maxDependencies)
	}
	for i, d := range spec.After {
		switch field := fmt.Sprintf("spec.after[%d]", i); {
		case !fitsWorldName(d.GetName()):
			return invalidJob(field, "the name of a dependency has %d bytes: must be 1 to %d", len(d.GetName()), MaxName)
		case slices.ContainsFunc(spec.After[:i], func(other *musterv1.Dependency) bool { return other.Name == d.Name }):
			return invalidJob(field, "the job waits for %s twice: name it once", d.Name)
		}
	}
	return nil
}

func checkArray(spec *musterv1.JobSpec) *musterv1.Refusal {
	array, role := spec.Array, spec.Roles[0]
	switch {
	case array == nil:
		return nil
	case len(spec.Roles) > 1:
		return invalidJob("spec.array", "an array has one role, and this job has %d", len(spec.Roles))
	case role.Replicas > 1 || role.MinReplicas != nil || role.JobRestarts > 0 || role.JobRestart != nil:
		return invalidJob("spec.array", "the tasks of an array are independent: it takes no replicas, min-replicas or restart-job")
	case len(array.Ranges) == 0 || len(array.Ranges) > maxRanges:
		return invalidJob("spec.array.ranges", "the array has %d ranges: must be 1 to %d", len(array.Ranges), maxRanges)
	case array.AtOnce > MaxTasks:
		return invalidJob("spec.array.at_once", "%d tasks at once: at most %d", array.AtOnce, MaxTasks)
	}
	tasks := uint64(0)
	for i, r := range array.Ranges {
		switch field := fmt.Sprintf("spec.array.ranges[%d]", i); {
		case r == nil || r.Last < r.First:
			return invalidJob(field, "the range %d-%d ends before it begins", r.GetFirst(), r.GetLast())
		case i > 0 && r.First <= lastOf(array.Ranges[i-1]):
			return invalidJob(field, "index %d follows %d: ranges must ascend, without overlap", r.First, lastOf(array.Ranges[i-1]))
		}
		tasks += sizeOf(r)
	}
	if tasks > MaxTasks {
		return invalidJob("spec.array", "the array has %d tasks: at most %d; let each task do more", tasks, MaxTasks)
	}
	return nil
}

func stepOf(r *musterv1.Array_Range) uint32 { return max(r.Step, 1) }

func sizeOf(r *musterv1.Array_Range) uint64 { return uint64((r.Last-r.First)/stepOf(r)) + 1 }

func lastOf(r *musterv1.Array_Range) uint32 { return r.Last - (r.Last-r.First)%stepOf(r) }

// TasksOf returns the number of tasks of a valid array.
func TasksOf(array *musterv1.Array) (n uint32) {
	for _, r := range array.GetRanges() {
		n += uint32(sizeOf(r))
	}
	return n
}

// indexOfTask returns the index of the task at a position, which counts from 0.
func indexOfTask(array *musterv1.Array, position uint32) uint32 {
	for _, r := range array.Ranges {
		if uint64(position) < sizeOf(r) {
			return r.First + position*stepOf(r)
		}
		position -= uint32(sizeOf(r))
	}
	panic("the array has no task at this position")
}

// positionOfTask returns the number of tasks with a smaller index, and whether a task has this one.
func positionOfTask(array *musterv1.Array, index uint32) (position uint32, found bool) {
	for _, r := range array.Ranges {
		switch offset := index - r.First; {
		case index < r.First:
			return position, false
		case index <= lastOf(r) && offset%stepOf(r) == 0:
			return position + offset/stepOf(r), true
		case index <= lastOf(r):
			return position + offset/stepOf(r) + 1, false
		}
		position += uint32(sizeOf(r))
	}
	return position, false
}
