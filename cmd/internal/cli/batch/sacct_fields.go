package batch

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// batchStep ends the id of the step that runs the script.
const batchStep = ".batch"

// noNodes is the list of nodes of a job that has had none.
const noNodes = "None assigned"

// accountColumns returns the fields of sacct with their usual widths. Their order decides what an
// abbreviation means. unit is the value of --units, or empty. keepsUnits is --noconvert.
func accountColumns(unit string, keepsUnits bool) []column[*jobRow] {
	requestedUnit, measuredUnit := unit, cmp.Or(unit, "K")
	if keepsUnits {
		requestedUnit = cmp.Or(unit, "M")
	}
	cpus := func(r *jobRow) string { return strconv.Itoa(r.cpus()) }
	nodes := only((*jobRow).knowsNodeCount, func(r *jobRow) string { return strconv.Itoa(r.nodes) })
	allocated := only((*jobRow).knowsNodeCount, func(r *jobRow) string { return strconv.Itoa(r.allocatedNodes()) })
	requested := func(value func(*jobRow) string) func(*jobRow) string {
		return ofJob(only((*jobRow).knowsRequest, value))
	}
	tres := func(which func(*jobRow) resources) func(*jobRow) string {
		return only((*jobRow).knowsNodeCount, func(r *jobRow) string { return r.accountedTRES(which(r), requestedUnit) })
	}
	submitted := func(r *jobRow) string { return formatStamp(r.submitted(), "Unknown") }
	peak := func(r *jobRow) string { return formatSize(r.peakMemory-r.peakMemory%1024, measuredUnit) } // whole KiB
	unmeasured := fixed[*jobRow]("")
	waited := ofJob(func(r *jobRow) string { return formatClock(r.waited()) })
	columns := []column[*jobRow]{
		accounted("Account", 10, isFreeText, (*jobRow).account),
		accounted("AllocCPUS", 10, isDetail, cpus),
		accounted("AllocNodes", 10, plain, allocated),
		accounted("AllocTRES", 10, isDetail, only((*jobRow).hasStarted, tres((*jobRow).granted))),
		accounted("AveCPU", 10, plain, unmeasured),
		accounted("AveRSS", 10, plain, unmeasured),
		accounted("AveVMSize", 10, plain, unmeasured),
		accounted("Cluster", 10, plain, fixed[*jobRow](clusterName)),
		accounted("Comment", 14, isFreeText, ofJob((*jobRow).comment)),
		accounted("CPUTime", 10, isDetail, func(r *jobRow) string { return formatClock(r.cpuTime()) }),
		accounted("CPUTimeRAW", 10, isDetail, func(r *jobRow) string { return formatSeconds(r.cpuTime()) }),
		accounted("DerivedExitCode", 15, plain, ofJob(fixed[*jobRow]("0:0"))),
		accounted("Elapsed", 10, plain, func(r *jobRow) string { return formatClock(r.elapsed) }),
		accounted("ElapsedRaw", 10, plain, func(r *jobRow) string { return formatSeconds(r.elapsed) }),
		accounted("Eligible", 19, plain, func(r *jobRow) string { return formatStamp(r.eligible(), "Unknown") }),
		accounted("End", 19, plain, func(r *jobRow) string { return formatStamp(r.end, "Unknown") }),
		// Slurm's sacct, unlike its scontrol, shows the code 137 as 9.
		accounted("ExitCode", 8, plain, func(r *jobRow) string { return fmt.Sprintf("%d:%d", r.code%signalCodeBase, r.signal) }),
		accounted("Group", 9, isFreeText, ofJob((*jobRow).group)),
		accounted("JobID", -12, plain, func(r *jobRow) string { return r.id() + r.stepSuffix() }),
		accounted("JobIDRaw", -12, plain, func(r *jobRow) string { return fmt.Sprint(r.accountedID()) + r.stepSuffix() }),
		accounted("JobName", 10, isFreeText, func(r *jobRow) string { return cmp.Or(strings.TrimPrefix(r.stepSuffix(), "."), r.name()) }),
		accounted("MaxRSS", 10, isDetail, only((*jobRow).hasPeak, peak)),
		accounted("MaxVMSize", 10, plain, unmeasured),
		accounted("NCPUS", 10, isDetail, cpus),
		accounted("NNodes", 8, plain, nodes),
		accounted("NodeList", 15, plain, (*jobRow).accountedNodes),
		accounted("NTasks", 8, plain, only(func(r *jobRow) bool { return r.isStep }, fixed[*jobRow]("1"))),
		accounted("Partition", 10, isFreeText|isPartition, ofJob((*jobRow).accountedPartition)),
		accounted("Priority", 10, isDetail, requested(func(r *jobRow) string { return strconv.Itoa(r.priority()) })),
		accounted("QOS", 10, isFreeText|isDetail, ofJob((*jobRow).qos)),
		accounted("Reason", 22, plain, ofJob(func(r *jobRow) string { return r.reason })),
		accounted("ReqCPUS", 8, isDetail, func(r *jobRow) string { return strconv.Itoa(r.requested().cpus) }),
		accounted("ReqMem", 10, isDetail, requested(func(r *jobRow) string { return formatSize(r.requested().memory, requestedUnit) })),
		accounted("ReqNodes", 8, plain, nodes),
		accounted("ReqTRES", 10, isDetail, ofJob(tres((*jobRow).requested))),
		accounted("Start", 19, plain, (*jobRow).accountedStart),
		accounted("State", 10, plain, (*jobRow).accountedState),
		accounted("Submit", 19, plain, submitted),
		accounted("Timelimit", 10, plain, limitAs(formatClock)),
		accounted("TimelimitRaw", 10, plain, limitAs(func(d time.Duration) string { return strconv.Itoa(int(d.Minutes())) })),
		accounted("TotalCPU", 10, isDetail, only((*jobRow).knowsUsedCPU, func(r *jobRow) string { return formatCPUTime(r.usedCPU()) })),
		accounted("UID", 6, plain, ofJob(func(r *jobRow) string { return r.uid })),
		accounted("User", 9, isFreeText, ofJob(func(r *jobRow) string { return r.user })),
		accounted("WorkDir", 20, isFreeText|isDetail, ofJob((*jobRow).workDir)),

		// New fields go below, so that each abbreviation of those above keeps its meaning.
		accounted("Constraints", 19, isFreeText|isDetail, ofJob((*jobRow).constraints)),
		accounted("Planned", 10, plain, waited),
		accounted("Reserved", 10, plain, waited), // the name of Planned in 22.05
		accounted("Restarts", 8, isDetail, ofJob(func(r *jobRow) string { return fmt.Sprint(r.restarts) })),
		accounted("StdErr", 20, isFreeText|isDetail, ofJob((*jobRow).errorFile)),
		accounted("StdIn", 20, isFreeText|isDetail, ofJob((*jobRow).inputFile)),
		accounted("StdOut", 20, isFreeText|isDetail, ofJob((*jobRow).outputFile)),
		accounted("Suspended", 10, plain, fixed[*jobRow](formatClock(0))),
	}
	return append(columns, emptyColumns(emptyAccountFields)...)
}

// emptyAccountFields are the other fields of Slurm 22.05 and 24.11.
const emptyAccountFields = `
	AdminComment:15 AssocID:7 AveCPUFreq:10 AveDiskRead:14 AveDiskWrite:14 AvePages:10 BlockID:16 ConsumedEnergy:14
	ConsumedEnergyRaw:17 Container:19 DBIndex:-21 Extra:14 FailedNode:8 Flags:19 GID:6 Layout:9 Licenses:10 MaxDiskRead:12
	MaxDiskReadNode:15 MaxDiskReadTask:15 MaxDiskWrite:12 MaxDiskWriteNode:16 MaxDiskWriteTask:16 MaxPages:8 MaxPagesNode:12
	MaxPagesTask:14 MaxRSSNode:10 MaxRSSTask:10 MaxVMSizeNode:14 MaxVMSizeTask:14 McsLabel:12 MinCPU:10 MinCPUNode:10
	MinCPUTask:10 PlannedCPU:10 PlannedCPURAW:13 QOSRAW:6 QOSREQ:10 ReqCPUFreq:10 ReqCPUFreqGov:13 ReqCPUFreqMax:13
	ReqCPUFreqMin:13 Reservation:20 ReservationId:8 ResvCPU:10 ResvCPURAW:10 SLUID:14 SubmitLine:20 SystemComment:15 SystemCPU:10
	TRESUsageInAve:14 TRESUsageInMax:14 TRESUsageInMaxNode:18 TRESUsageInMaxTask:18 TRESUsageInMin:14 TRESUsageInMinNode:18
	TRESUsageInMinTask:18 TRESUsageInTot:14 TRESUsageOutAve:15 TRESUsageOutMax:15 TRESUsageOutMaxNode:19 TRESUsageOutMaxTask:19
	TRESUsageOutMin:15 TRESUsageOutMinNode:19 TRESUsageOutMinTask:19 TRESUsageOutTot:15 UserCPU:10 WCKey:10 WCKeyID:10`

// emptyColumns declares fields for which Muster has no value. Each entry is TITLE:WIDTH.
func emptyColumns(list string) (columns []column[*jobRow]) {
	for entry := range strings.FieldsSeq(list) {
		title, digits, _ := strings.Cut(entry, ":")
		width, _ := strconv.Atoi(digits)
		columns = append(columns, accounted(title, width, plain, fixed[*jobRow]("")))
	}
	return columns
}

// sortedByName returns a copy of some columns in the order of Slurm's field ALL.
func sortedByName(columns []column[*jobRow]) []column[*jobRow] {
	return slices.SortedFunc(slices.Values(columns), func(a, b column[*jobRow]) int { return cmp.Compare(a.names, b.names) })
}

func accountFieldNames() (names []string) {
	for _, c := range sortedByName(accountColumns("", false)) {
		names = append(names, c.title)
	}
	return names
}

// accounted declares a field of sacct. A negative width aligns to the left.
func accounted(title string, width int, traits fieldTraits, value func(*jobRow) string) column[*jobRow] {
	field := textual("", strings.ToLower(title), title, traits, value)
	return column[*jobRow]{outputField: field, width: max(width, -width), alignsRight: width > 0}
}

// only wraps a value function, so that it returns "" for the rows that applies rejects.
func only(applies func(*jobRow) bool, value func(*jobRow) string) func(*jobRow) string {
	return func(r *jobRow) string {
		if !applies(r) {
			return ""
		}
		return value(r)
	}
}

// ofJob wraps a value function, so that it returns "" for the row of a step.
func ofJob(value func(*jobRow) string) func(*jobRow) string {
	return only(func(r *jobRow) bool { return !r.isStep }, value)
}

func limitAs(format func(time.Duration) string) func(*jobRow) string {
	return ofJob(func(r *jobRow) string {
		if r.limit == 0 {
			return "UNLIMITED"
		}
		return format(r.limit)
	})
}

// batchStep returns the row of the script. Slurm calls a script cancelled if a signal has ended it.
func (r *jobRow) batchStep() *jobRow {
	const sigterm = 15
	step := *r
	step.isStep = true
	if r.hosts != nil {
		step.setHosts(r.hosts[:1])
	}
	step.nodes = 1
	step.share = r.nodes // the script has one node's part of the resources
	switch {
	case r.state == stateCancelled || r.state == stateTimeout:
		step.state, step.signal = stateCancelled, sigterm
	case r.state == stateNodeFail, r.state == stateFailed && r.signal != 0:
		step.state = stateCancelled
	}
	return &step
}

func (r *jobRow) hasPeak() bool { return r.isStep && r.peakMemory > 0 }

func (r *jobRow) stepSuffix() string {
	if r.isStep {
		return batchStep
	}
	return ""
}

// accountedID returns JobIDRaw. Under Slurm the last element of an array has the number that sbatch
// has printed, and Snakemake waits for its row.
func (r *jobRow) accountedID() uint64 {
	if r.hasArrayID {
		return r.job.Generation
	}
	return r.rawID
}

func (r *jobRow) accountedNodes() string {
	if !r.knowsHosts() {
		return ""
	}
	return cmp.Or(r.nodeList, noNodes)
}

func (r *jobRow) accountedPartition() string {
	return only((*jobRow).knowsPartition, (*jobRow).partition)(r)
}

func (r *jobRow) allocatedNodes() int {
	if r.nodeList == "" {
		return 0
	}
	return r.nodes
}

func (r *jobRow) accountedStart() string {
	if r.state == stateCancelled {
		return formatStamp(r.start, "None")
	}
	return formatStamp(r.start, "Unknown")
}

// accountedState returns the state, such as "CANCELLED by 1000". The uid is always the owner's,
// since a summary does not record which user has cancelled the job.
func (r *jobRow) accountedState() string {
	if r.state == stateCancelled && !r.isStep && r.reason == reasonNone {
		return r.state.name + " by " + r.uid
	}
	return r.state.name
}

// accountedTRES lists the requested or granted resources of a job in the order of sacct.
func (r *jobRow) accountedTRES(has resources, unit string) string {
	text := fmt.Sprintf("cpu=%d", has.cpus)
	if !r.isStep {
		text = fmt.Sprintf("billing=%d,%s", has.cpus, text)
	}
	if has.gpus > 0 {
		text += fmt.Sprintf(",gres/gpu=%d", has.gpus)
	}
	if has.memory > 0 {
		text += ",mem=" + formatSize(has.memory, unit)
	}
	return fmt.Sprintf("%s,node=%d", text, r.nodes)
}

// formatCPUTime shows milliseconds below an hour, as Slurm does.
func formatCPUTime(d time.Duration) string {
	if d < time.Millisecond || d >= time.Hour {
		return formatClock(d)
	}
	return fmt.Sprintf("%02d:%02d.%03d", int(d.Minutes()), int(d.Seconds())%60, d.Milliseconds()%1000)
}

func formatSeconds(d time.Duration) string { return strconv.Itoa(int(d.Seconds())) }
