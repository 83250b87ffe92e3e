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
	"muster/fsm"
)

// null is Slurm's word for an absent text.
const null = "(null)"

func withoutNull(text string) string {
	if text == null {
		return ""
	}
	return text
}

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
		textual("P", "partition", "PARTITION", isFreeText|isPartition, (*jobRow).partition),
		textual("a", "account", "ACCOUNT", isFreeText, (*jobRow).account),
		textual("q", "qos", "QOS", freeDetail, (*jobRow).qos),
		textual("k", "comment", "COMMENT", isFreeText, func(r *jobRow) string { return cmp.Or(r.comment(), null) }),
		textual("", "cluster", "CLUSTER", plain, fixed[*jobRow](clusterName)),
		textual("v", "reservation", "RESERVATION", plain, fixed[*jobRow](null)),
		textual("W", "licenses", "LICENSES", plain, fixed[*jobRow](null)),

		textual("T", "state", "STATE", plain, func(r *jobRow) string { return r.state.name }),
		textual("t", "statecompact", "ST", plain, func(r *jobRow) string { return r.state.short }),
		textual("r", "reason", "REASON", plain, (*jobRow).fullReason),
		textual("R", "reasonlist", "NODELIST(REASON)", isUncut, (*jobRow).nodesOrReason),
		textual("E", "dependency", "DEPENDENCY", isDetail|isDependency, func(r *jobRow) string { return cmp.Or(r.dependency, null) }),
		counted("Q", "prioritylong", "PRIORITY", isDetail, (*jobRow).priority),
		counted("p", "priority", "PRIORITY", isDetail, (*jobRow).priority),
		counted("y", "nice", "NICE", isDetail, func(r *jobRow) int { return -r.priority() }),
		counted("", "requeue", "REQUEUE", isDetail, func(r *jobRow) int { return oneIf(r.spec.GetRequeue()) }),
		counted("", "restartcnt", "RESTART_COUNT", isDetail, func(r *jobRow) int { return int(r.restarts) }),
		counted("", "exit_code", "EXIT_CODE", plain, func(r *jobRow) int { return int(r.code<<8 | r.signal) }), // as in wait(2)

		timeSpan("M", "timeused", "TIME", plain, func(r *jobRow) time.Duration { return r.elapsed }),
		timeSpan("l", "timelimit", "TIME_LIMIT", plain, func(r *jobRow) time.Duration { return cmp.Or(r.limit, unlimited) }),
		timeSpan("L", "timeleft", "TIME_LEFT", isDetail, (*jobRow).timeLeft),
		counted("", "pendingtime", "PENDING_TIME", plain, func(r *jobRow) int { return int(r.waited().Seconds()) }),
		dated("V", "submittime", "SUBMIT_TIME", plain, (*jobRow).submitted),
		dated("", "eligibletime", "ELIGIBLE_TIME", plain, (*jobRow).eligible),
		dated("", "accruetime", "ACCRUE_TIME", plain, (*jobRow).eligible),
		dated("S", "starttime", "START_TIME", isForecast, (*jobRow).expectedStart),
		dated("e", "endtime", "END_TIME", isDetail, (*jobRow).expectedEnd),

		counted("D", "numnodes", "NODES", plain, func(r *jobRow) int { return r.nodes }),
		textual("N", "nodelist", "NODELIST", isUncut, func(r *jobRow) string { return r.nodeList }),
		textual("B", "batchhost", "EXEC_HOST", isDetail, func(r *jobRow) string { return cmp.Or(r.batchHost(), "n/a") }),
		textual("Y", "schednodes", "SCHEDNODES", plain, fixed[*jobRow](null)),
		textual("n", "reqnodes", "REQ_NODES", isDetail, func(r *jobRow) string { return slurm.FoldHosts(r.spec.GetHosts()) }),
		textual("x", "excnodes", "EXC_NODES", isDetail, func(r *jobRow) string { return slurm.FoldHosts(r.spec.GetAvoidHosts()) }),
		textual("f", "feature", "FEATURES", freeDetail, func(r *jobRow) string { return featuresOf(r.spec.GetOn()) }),
		counted("C", "numcpus", "CPUS", isDetail, (*jobRow).cpus),
		counted("c", "mincpus", "MIN_CPUS", isDetail, (*jobRow).minCPUsPerNode),
		counted("", "numtasks", "TASKS", isDetail, (*jobRow).tasks),
		counted("", "cpus-per-task cpuspertask", "CPUS_PER_TASK", isDetail, (*jobRow).cpusPerTask),
		counted("", "ntpernode", "NTASKS_PER_NODE", isDetail, (*jobRow).tasksPerNode),
		counted("", "maxcpus", "MAX_CPUS", isDetail, (*jobRow).cpus),
		counted("", "maxnodes", "MAX_NODES", plain, func(r *jobRow) int { return r.nodes }),
		textual("h", "oversubscribe shared", "OVER_SUBSCRIBE", isDetail, (*jobRow).sharing),
		textual("O", "contiguous", "CONTIGUOUS", plain, fixed[*jobRow]("0")),
		textual("d", "mintmpdisk", "MIN_TMP_DISK", plain, fixed[*jobRow]("0")),
		textual("m", "minmemory", "MIN_MEMORY", isDetail, func(r *jobRow) string { return formatSize(r.minMemoryPerNode(), "") }).
			orderedBy(func(r *jobRow) int64 { return int64(r.minMemoryPerNode()) }),
		textual("b", "tres-per-node gres", "TRES_PER_NODE", isDetail, func(r *jobRow) string { return cmp.Or(r.gresPerNode(), "N/A") }),
		textual("", "tres-alloc tres", "TRES_ALLOC", isDetail, (*jobRow).tres),

		textual("o", "command", "COMMAND", freeDetail, (*jobRow).command),
		textual("Z", "workdir", "WORK_DIR", freeDetail, func(r *jobRow) string { return cmp.Or(r.workDir(), null) }),
		textual("", "stdin", "STDIN", freeDetail, (*jobRow).inputFile),
		textual("", "stdout", "STDOUT", freeDetail, func(r *jobRow) string { return cmp.Or(r.outputFile(), null) }),
		textual("", "stderr", "STDERR", freeDetail, func(r *jobRow) string { return cmp.Or(r.errorFile(), null) }),
		textual("", "allocnodes", "ALLOC_NODES", freeDetail, func(r *jobRow) string { return r.batch().SubmitHost }),
		counted("", "batchflag", "BATCH_FLAG", plain, func(r *jobRow) int { return oneIf(r.isUnattended()) }),
	}.withEmpty(emptyQueueFields)
}

// emptyQueueFields are the other fields of Slurm 22.05 and 24.11.
const emptyQueueFields = `
	admin_comment=ADMIN_COMMENT allocsid=ALLOC_SID associd=ASSOC_ID boardspernode=BOARDS_PER_NODE burstbuffer=BURST_BUFFER
	burstbufferstate=BURST_BUFFER_STATE clusterfeature=CLUSTER_FEATURES container=CONTAINER containerid=CONTAINERID
	cores=CORES_PER_SOCKET=I corespec=CORE_SPEC=X cpus-per-tres=CPUS_PER_TRES deadline=DEADLINE delayboot=DELAY_BOOT
	derivedec=DERIVED_EC groupid=GROUP=G hetjobid=HET_JOB_ID hetjobidset=HET_JOB_ID_SET hetjoboffset=HET_JOB_OFFSET
	lastschedeval=LAST_SCHED_EVAL mcslabel=MCSLABEL mem-per-tres=MEM_PER_TRES mintime=TIME_MIN network=NETWORK
	ntperboard=NTASKS_PER_BOARD ntpercore=NTASKS_PER_CORE ntpersocket=NTASKS_PER_SOCKET origin=ORIGIN originraw=ORIGIN_RAW
	packjobid=HET_JOB_ID packjobidset=HET_JOB_ID_SET packjoboffset=HET_JOB_OFFSET preempttime=PREEMPT_TIME prefer=PREFER
	profile=PROFILE reboot=REBOOT reqswitch=REQ_SWITCH resizetime=RESIZE_TIME resvport=RESV_PORTS sct=S:C:T=z
	selectjobinfo=SELECT_JOBINFO=s siblingsactive=ACTIVE_SIBLINGS siblingsactiveraw=ACTIVE_SIBLINGS_RAW
	siblingsviable=VIABLE_SIBLINGS siblingsviableraw=VIABLE_SIBLINGS_RAW sockets=SOCKETS_PER_NODE=H sperboard=SOCKETS_PER_BOARD
	system_comment=SYSTEM_COMMENT threads=THREADS_PER_CORE=J tres-bind=TRES_BIND tres-freq=TRES_FREQ tres-per-job=TRES_PER_JOB
	tres-per-socket=TRES_PER_SOCKET tres-per-task=TRES_PER_TASK wait4switch=WAIT4SWITCH wckey=WCKEY=w`

func oneIf(isSet bool) int {
	if isSet {
		return 1
	}
	return 0
}

// dated declares a field whose value is a date. An unknown date sorts last.
func dated(letter, names, title string, traits fieldTraits, date func(*jobRow) time.Time) *outputField[*jobRow] {
	return textual(letter, names, title, traits, func(r *jobRow) string { return formatStamp(date(r), "N/A") }).
		orderedBy(func(r *jobRow) int64 { return cmp.Or(unixSeconds(date(r)), math.MaxInt64) })
}

// unlimited is the duration that stands for no limit.
const unlimited = time.Duration(math.MaxInt64)

// timeSpan declares a field whose value is a duration.
func timeSpan(letter, names, title string, traits fieldTraits, span func(*jobRow) time.Duration) *outputField[*jobRow] {
	return textual(letter, names, title, traits|isUncut, func(r *jobRow) string {
		switch span(r) {
		case unlimited:
			return "UNLIMITED"
		case 0: // as for each job of a long queue
			return "0:00"
		}
		return slurm.FormatTime(span(r))
	}).orderedBy(func(r *jobRow) int64 { return int64(span(r)) })
}

func (r *jobRow) group() string { return cmp.Or(r.job.Team, r.user) }
func (r *jobRow) tasks() int    { return cmp.Or(r.batch().Tasks, r.ranks()) }
func (r *jobRow) workDir() string {
	return cmp.Or(r.outputDir, r.spec.GetExec().GetWorkingDirectory(), r.batch().SubmitDir)
}

func (r *jobRow) cpusPerTask() int         { return max(r.batch().Count("SLURM_CPUS_PER_TASK"), 1) }
func (r *jobRow) tasksPerNode() int        { return r.batch().Count("SLURM_NTASKS_PER_NODE") }
func (r *jobRow) megabytesPerNode() uint64 { return r.minMemoryPerNode() / megabyte }
func (r *jobRow) constraints() string      { return withoutNull(featuresOf(r.spec.GetOn())) }

// isUnattended is Slurm's BatchFlag: the job is not from salloc, srun or `muster shell`.
func (r *jobRow) isUnattended() bool { return r.label(fsm.AttendedLabel) == "" }

// priority prefers the spec, since an element may have another priority than its array.
func (r *jobRow) priority() int {
	if r.spec == nil {
		return int(r.record.Priority)
	}
	return int(r.spec.Priority)
}

func (r *jobRow) sharing() string {
	if r.spec.GetWholeHosts() {
		return "NO"
	}
	return "OK"
}

// waited returns the time from the submission to the start, or else to the end or to now.
func (r *jobRow) waited() time.Duration {
	return max(cmp.Or(r.start, r.end, r.now).Sub(r.submitted()), 0)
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
	return cmp.Or(r.firstRoleHost, r.hosts[0])
}

func (r *jobRow) nodesOrReason() string {
	switch r.state {
	case statePending, stateFailed, stateTimeout, stateOutOfMemory:
		return "(" + r.fullReason() + ")"
	}
	return r.nodeList
}

func (r *jobRow) timeLeft() time.Duration {
	if r.limit == 0 {
		return unlimited
	}
	return max(r.limit-r.elapsed.Truncate(time.Second), 0)
}

func (r *jobRow) expectedEnd() time.Time {
	if r.state.hasEnded() || !r.hasStarted() || r.limit == 0 {
		return r.end
	}
	return r.start.Add(r.limit)
}

func (r *jobRow) gresPerNode() string {
	gpus := r.requested().gpus
	if gpus == 0 {
		return ""
	}
	return fmt.Sprintf("gres:gpu:%d", gpus/r.nodes)
}

func (r *jobRow) tres() string          { return r.queuedTRES(r.granted()) }
func (r *jobRow) requestedTRES() string { return r.queuedTRES(r.requested()) }

// queuedTRES lists "trackable resources", as Slurm calls them, in the order of squeue.
func (r *jobRow) queuedTRES(has resources) string {
	text := fmt.Sprintf("cpu=%d", has.cpus)
	if has.memory > 0 {
		text += ",mem=" + formatSize(has.memory, "")
	}
	text += fmt.Sprintf(",node=%d,billing=%d", r.nodes, has.cpus)
	if has.gpus > 0 {
		text += fmt.Sprintf(",gres/gpu=%d", has.gpus)
	}
	return text
}

// command returns the script of a job with its arguments. Scripts find their own directory with it.
func (r *jobRow) command() string {
	if r.batch().IsAllocation { // only its caller knows the command
		return null
	}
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

func (r *jobRow) inputFile() string  { return r.file(cmp.Or(r.batch().Input, "/dev/null")) }
func (r *jobRow) outputFile() string { return r.file(r.outputPattern()) }
func (r *jobRow) errorFile() string {
	return r.file(cmp.Or(r.batch().Error, r.spec.GetErrorFile(), r.outputPattern()))
}

// file expands a pattern such as slurm-%j.out to the path that the job's script uses, if any.
func (r *jobRow) file(pattern string) string {
	if pattern == "" || pattern == "none" || !r.isRetained() || r.job.Redacted {
		return ""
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
