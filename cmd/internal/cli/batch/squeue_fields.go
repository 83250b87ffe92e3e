package batch

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
)

// null is Slurm's word for an absent text.
const null = "(null)"

// queueFields returns the fields of squeue, which `scontrol show job` has too. Each entry has its
// letter for --format, its names for --Format, its title, its traits and its value.
func queueFields() fieldTable[*jobRow] {
	const freeDetail = isFreeText | isDetail
	number := func(r *jobRow) int64 { return int64(r.job.Generation) }
	byNumberThenIndex := func(r *jobRow) int64 { return number(r)<<32 | r.firstIndex() }
	return fieldTable[*jobRow]{
		textual("i", "jobarrayid", "JOBID", plain, (*jobRow).id).orderedBy(byNumberThenIndex),
		counted("A", "jobid", "JOBID", plain, func(r *jobRow) int { return int(r.rawID) }),
		counted("F", "arrayjobid", "ARRAY_JOB_ID", plain, func(r *jobRow) int { return int(number(r)) }),
		textual("K", "arraytaskid", "ARRAY_TASK_ID", plain, func(r *jobRow) string { return cmp.Or(r.taskID(), "N/A") }).
			orderedBy((*jobRow).firstIndex),
		textual("j", "name", "NAME", isFreeText, (*jobRow).name),
		textual("u", "username", "USER", isFreeText, func(r *jobRow) string { return r.user }),
		textual("U", "userid", "UID", plain, func(r *jobRow) string { return r.uid }),
		textual("g", "groupname", "GROUP", isFreeText, (*jobRow).group),
		textual("P", "partition", "PARTITION", isFreeText, (*jobRow).partition),
		textual("a", "account", "ACCOUNT", isFreeText, (*jobRow).account),
		textual("q", "qos", "QOS", freeDetail, (*jobRow).qos),
		textual("k", "comment", "COMMENT", isFreeText, func(r *jobRow) string { return cmp.Or(r.label(slurm.LabelComment), null) }),
		textual("", "cluster", "CLUSTER", plain, fixed[*jobRow](clusterName)),
		textual("v", "reservation", "RESERVATION", plain, fixed[*jobRow](null)),
		textual("W", "licenses", "LICENSES", plain, fixed[*jobRow](null)),

		textual("T", "state", "STATE", plain, func(r *jobRow) string { return r.state.name }),
		textual("t", "statecompact", "ST", plain, func(r *jobRow) string { return r.state.short }),
		textual("r", "reason", "REASON", plain, func(r *jobRow) string { return r.reason }),
		textual("R", "reasonlist", "NODELIST(REASON)", isUncut, (*jobRow).nodesOrReason),
		textual("E", "dependency", "DEPENDENCY", isDetail|isDependency, func(r *jobRow) string { return cmp.Or(r.dependency, null) }),
		counted("Q", "prioritylong", "PRIORITY", isDetail, (*jobRow).priority),
		counted("p", "priority", "PRIORITY", isDetail, (*jobRow).priority),
		counted("y", "nice", "NICE", isDetail, func(r *jobRow) int { return -r.priority() }),
		counted("", "restartcnt", "RESTART_COUNT", isDetail, func(r *jobRow) int { return int(r.restarts) }),
		counted("", "exit_code", "EXIT_CODE", plain, func(r *jobRow) int { return int(r.code<<8 | r.signal) }), // as in wait(2)

		timeSpan("M", "timeused", "TIME", plain, func(r *jobRow) time.Duration { return r.elapsed }),
		timeSpan("l", "timelimit", "TIME_LIMIT", plain, func(r *jobRow) time.Duration { return cmp.Or(r.limit, unlimited) }),
		timeSpan("L", "timeleft", "TIME_LEFT", isDetail, (*jobRow).timeLeft),
		textual("V", "submittime", "SUBMIT_TIME", plain, func(r *jobRow) string { return formatStamp(r.submitted(), "N/A") }),
		textual("S", "starttime", "START_TIME", plain, func(r *jobRow) string { return formatStamp(r.expectedStart(), "N/A") }),
		textual("e", "endtime", "END_TIME", isDetail, func(r *jobRow) string { return formatStamp(r.expectedEnd(), "N/A") }),

		counted("D", "numnodes", "NODES", plain, func(r *jobRow) int { return r.nodes }),
		textual("N", "nodelist", "NODELIST", isUncut, func(r *jobRow) string { return r.nodeList }),
		textual("B", "batchhost", "EXEC_HOST", isDetail, func(r *jobRow) string { return cmp.Or(r.batchHost(), "n/a") }),
		textual("Y", "schednodes", "SCHEDNODES", plain, fixed[*jobRow](null)),
		textual("n", "reqnodes", "REQ_NODES", isDetail, func(r *jobRow) string { return slurm.FoldHosts(r.spec.GetHosts()) }),
		textual("x", "excnodes", "EXC_NODES", isDetail, func(r *jobRow) string { return slurm.FoldHosts(r.spec.GetAvoidHosts()) }),
		textual("f", "feature", "FEATURES", freeDetail, func(r *jobRow) string { return featuresOf(r.spec.GetOn()) }),
		counted("C", "numcpus", "CPUS", isDetail, (*jobRow).cpus),
		counted("c", "mincpus", "MIN_CPUS", isDetail, func(r *jobRow) int { return r.cpus() / r.nodes }),
		counted("", "numtasks", "TASKS", isDetail, (*jobRow).tasks),
		counted("", "cpus-per-task", "CPUS_PER_TASK", isDetail, func(r *jobRow) int { return max(r.batch().Count("SLURM_CPUS_PER_TASK"), 1) }),
		textual("m", "minmemory", "MIN_MEMORY", isDetail, func(r *jobRow) string { return formatSize(r.memory()/uint64(r.nodes), "") }).
			orderedBy(func(r *jobRow) int64 { return int64(r.memory()) / int64(r.nodes) }),
		textual("b", "tres-per-node gres", "TRES_PER_NODE", isDetail, func(r *jobRow) string { return cmp.Or(r.gresPerNode(), "N/A") }),
		textual("", "tres-alloc tres", "TRES_ALLOC", isDetail, (*jobRow).tres),

		textual("o", "command", "COMMAND", freeDetail, (*jobRow).command),
		textual("Z", "workdir", "WORK_DIR", freeDetail, func(r *jobRow) string { return cmp.Or(r.workDir(), null) }),
		textual("", "stdin", "STDIN", freeDetail, func(r *jobRow) string { return r.file(cmp.Or(r.batch().Input, "/dev/null")) }),
		textual("", "stdout", "STDOUT", freeDetail, func(r *jobRow) string { return r.file(r.outputPattern()) }),
		textual("", "stderr", "STDERR", freeDetail, func(r *jobRow) string {
			return r.file(cmp.Or(r.batch().Error, r.spec.GetErrorFile(), r.outputPattern()))
		}),
	}
}

// unlimited is the duration that stands for no limit.
const unlimited = time.Duration(math.MaxInt64)

// timeSpan declares a field whose value is a duration.
func timeSpan(letter, names, title string, traits fieldTraits, span func(*jobRow) time.Duration) *outputField[*jobRow] {
	return textual(letter, names, title, traits|isUncut, func(r *jobRow) string {
		if span(r) == unlimited {
			return "UNLIMITED"
		}
		return slurm.FormatTime(span(r))
	}).orderedBy(func(r *jobRow) int64 { return int64(span(r)) })
}

func (r *jobRow) group() string { return cmp.Or(r.job.Team, r.user) }
func (r *jobRow) qos() string   { return cmp.Or(r.batch().QOS, "normal") }
func (r *jobRow) priority() int { return int(r.spec.GetPriority()) }
func (r *jobRow) tasks() int    { return cmp.Or(r.batch().Tasks, r.ranks()) }
func (r *jobRow) workDir() string {
	return cmp.Or(r.outputDir, r.spec.GetExec().GetWorkingDirectory(), r.batch().SubmitDir)
}

func (r *jobRow) firstIndex() int64 {
	if r.indexes == nil {
		return 0
	}
	return int64(r.indexes[0])
}

func (r *jobRow) batchHost() string {
	if r.hosts == nil {
		return ""
	}
	return r.hosts[0]
}

func (r *jobRow) nodesOrReason() string {
	switch r.state {
	case statePending, stateFailed, stateTimeout, stateOutOfMemory:
		return "(" + r.reason + ")"
	}
	return r.nodeList
}

func (r *jobRow) timeLeft() time.Duration {
	if r.limit == 0 {
		return unlimited
	}
	return max(r.limit-r.elapsed.Truncate(time.Second), 0)
}

func (r *jobRow) expectedStart() time.Time {
	if r.state == statePending {
		return timeOfMs(r.job.StartsByUnixMs)
	}
	return r.start
}

func (r *jobRow) expectedEnd() time.Time {
	if r.state.hasEnded() || !r.hasStarted() || r.limit == 0 {
		return r.end
	}
	return r.start.Add(r.limit)
}

func (r *jobRow) gresPerNode() string {
	if r.gpus() == 0 {
		return ""
	}
	return fmt.Sprintf("gres:gpu:%d", r.gpus()/r.nodes)
}

// tres lists a job's "trackable resources", as Slurm calls them, in the order of squeue.
func (r *jobRow) tres() string {
	text := fmt.Sprintf("cpu=%d", r.cpus())
	if r.memory() > 0 {
		text += ",mem=" + formatSize(r.memory(), "")
	}
	text += fmt.Sprintf(",node=%d,billing=%d", r.nodes, r.cpus())
	if r.gpus() > 0 {
		text += fmt.Sprintf(",gres/gpu=%d", r.gpus())
	}
	return text
}

// command returns the script of a job with its arguments. Scripts find their own directory with it.
func (r *jobRow) command() string {
	exec := r.spec.GetExec()
	words := append([]string{exec.GetProgram()}, exec.GetArgs()...)
	i := slices.Index(words, exec.GetScript())
	if exec.GetScript() == "" || i < 0 {
		return cmp.Or(r.job.Command, null)
	}
	if !path.IsAbs(words[i]) {
		words[i] = path.Join(cmp.Or(r.batch().SubmitDir, r.workDir()), words[i])
	}
	return strings.Join(words[i:], " ")
}

func (r *jobRow) outputPattern() string { return cmp.Or(r.batch().Output, r.spec.GetLogFile()) }

// file expands a pattern such as slurm-%j.out to the path that the job's script uses.
func (r *jobRow) file(pattern string) string {
	if pattern == "" {
		return null
	}
	names := slurm.Names{JobID: fmt.Sprint(r.rawID), JobName: r.name(), User: r.user, Node: r.batchHost()}
	if len(r.indexes) > 0 {
		names.ArrayJobID = fmt.Sprint(r.job.Generation)
	}
	if len(r.indexes) == 1 {
		names.ArrayTaskID = r.taskID()
	}
	if r.batch().Output == "" { // the pattern is that of --log-file
		names.JobID, names.JobName = fmt.Sprint(r.job.Generation), r.job.Job
	}
	file := names.Expand(pattern)
	if path.IsAbs(file) {
		return file
	}
	return path.Join(r.workDir(), file)
}
