package batch

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// A hostGroup is the hosts of one line of sinfo. Except for counts and lists, its methods describe
// only the first host. So g[i:].state() is the state of host i.
type hostGroup []*musterv1.HostView

// A hostState is one of Slurm's states of a node. They are declared in the order of sinfo.
type hostState int

const (
	hostDown hostState = iota
	hostDraining
	hostDrained
	hostMixed
	hostAllocated
	hostIdle
)

// hostStateNames has the names of each state for %t, for %T and for scontrol.
var hostStateNames = [...]struct{ short, long, flags string }{
	hostDown:      {"down*", "down*", "DOWN+NOT_RESPONDING"},
	hostDraining:  {"drng", "draining", "MIXED+DRAIN"},
	hostDrained:   {"drain", "drained", "IDLE+DRAIN"},
	hostMixed:     {"mix", "mixed", "MIXED"},
	hostAllocated: {"alloc", "allocated", "ALLOCATED"},
	hostIdle:      {"idle", "idle", "IDLE"},
}

// hostStateFilters returns the words of --states. Some are valid although no host has them here.
func hostStateFilters() map[string][]hostState {
	return map[string][]hostState{
		"idle": {hostIdle}, "mix": {hostMixed}, "mixed": {hostMixed}, "alloc": {hostAllocated}, "allocated": {hostAllocated},
		"drain": {hostDraining, hostDrained}, "draining": {hostDraining}, "drng": {hostDraining}, "drained": {hostDrained},
		"down": {hostDown}, "no_respond": {hostDown},
		"all":  {hostDown, hostDraining, hostDrained, hostMixed, hostAllocated, hostIdle},
		"comp": nil, "completing": nil, "fail": nil, "future": nil, "maint": nil, "reserved": nil, "resv": nil, "unknown": nil,
	}
}

// isOpen reports whether a host gets new jobs.
func (s hostState) isOpen() bool { return s >= hostMixed }

func (g hostGroup) state() hostState {
	h := g[0]
	isBusy := h.UsedSlots+h.UsedAllowance > 0 // the allowance has the ranks that use no slot
	isClosed := !takesJobs(h)
	switch {
	case h.Health != musterv1.Health_HEALTH_ALIVE:
		return hostDown
	case isClosed && isBusy:
		return hostDraining
	case isClosed:
		return hostDrained
	case !isBusy:
		return hostIdle
	case g.usedCPUs() == g.cpus():
		return hostAllocated
	}
	return hostMixed
}

func (g hostGroup) partition() string {
	return cmp.Or(labelValue(g[0].Labels, slurm.PartitionLabel), slurm.DefaultPartition)
}

func (g hostGroup) markedPartition(defaultPartition string) string {
	if g.partition() == defaultPartition {
		return defaultPartition + "*"
	}
	return g.partition()
}

func (g hostGroup) cpus() int {
	return int(cmp.Or(g[0].Spec.GetMilliCpus()/milliPerCPU, g[0].Spec.GetSlots()))
}
func (g hostGroup) memoryMB() int { return int(g[0].Spec.GetMemoryBytes() / megabyte) }
func (g hostGroup) usedMB() int   { return int(g[0].UsedMemoryBytes / megabyte) }

// usedCPUs counts at least one processor for each rank.
func (g hostGroup) usedCPUs() int {
	h := g[0]
	requested := int(h.UsedMilliCpus+milliPerCPU-1) / milliPerCPU
	ranks := int(h.UsedSlots + h.UsedAllowance)
	return min(max(requested, ranks), g.cpus())
}

func (g hostGroup) nodeList() string {
	var names []string
	for _, h := range g {
		names = append(names, h.Name)
	}
	return slurm.FoldHosts(names)
}

// address returns the address of a host without its scheme, and without the brackets of IPv6.
func (g hostGroup) address() string {
	_, address, _ := strings.Cut(g[0].Address, ":")
	return cmp.Or(strings.Trim(address, "[]"), g[0].Name)
}

// reason says why a host gets no new jobs.
func (g hostGroup) reason() string {
	if g.state().isOpen() {
		return "none"
	}
	reason := g[0].Scheduling.GetReason()
	if cordon := g[0].Scheduling.GetCordon(); cordon != nil { // first, since sinfo -R cuts the text
		reason = cordon.Reason + "; " + reason
	}
	return cmp.Or(g[0].Cause, reason, g[0].Unwell, "cordoned")
}

// closedBy and closedAt describe the cordon or the drain of a host.
func (g hostGroup) closedBy() string { return cmp.Or(g.closure().GetCaller(), "Unknown") }
func (g hostGroup) closedAt() string {
	return formatStamp(timeOfMs(g.closure().GetSinceUnixMs()), "Unknown")
}

func (g hostGroup) closure() *musterv1.Scheduling {
	if g.state().isOpen() {
		return nil
	}
	return g[0].Scheduling
}

// gres formats the number of gpus as "gpu:TYPE:N", or as "(null)" for a host that has no GPUs at
// all. It omits a type that is unknown, or that would break this form.
func (g hostGroup) gres(gpus []string) string {
	if len(g[0].Spec.GetDevices()) == 0 {
		return null
	}
	model := strings.Join(strings.Fields(labelValue(g[0].Labels, slurm.GPULabel)), "_")
	if model == "" || strings.ContainsAny(model, ":,|()") {
		return fmt.Sprintf("gpu:%d", len(gpus))
	}
	return fmt.Sprintf("gpu:%s:%d", render.OneLine(model), len(gpus))
}

// featuresOf writes the labels that --constraint selects by.
func featuresOf(labels []*musterv1.Label) string {
	var features []string
	for _, label := range labels {
		if label.Key != slurm.PartitionLabel {
			features = append(features, label.Key+"="+label.Value)
		}
	}
	return cmp.Or(strings.Join(features, ","), null)
}

// A tally counts nodes or processors that are allocated, idle, or neither.
type tally struct{ allocated, idle, other int }

func (t tally) total() int { return t.allocated + t.idle + t.other }
func (t tally) String() string {
	return fmt.Sprintf("%d/%d/%d/%d", t.allocated, t.idle, t.other, t.total())
}

func (g hostGroup) countNodes() (t tally) {
	for i := range g {
		switch g[i:].state() {
		case hostIdle:
			t.idle++
		case hostMixed, hostAllocated, hostDraining:
			t.allocated++
		default:
			t.other++
		}
	}
	return t
}

func (g hostGroup) countCPUs() (t tally) {
	for i := range g {
		h := g[i:]
		t.allocated += h.usedCPUs()
		if h.state().isOpen() {
			t.idle += h.cpus() - h.usedCPUs()
		} else {
			t.other += h.cpus() - h.usedCPUs()
		}
	}
	return t
}

// hostFields returns the fields of sinfo, which scontrol shows of nodes and partitions too.
func hostFields(defaultPartition string) fieldTable[hostGroup] {
	byState := func(g hostGroup) int64 { return int64(g.state()) }
	nodeList := textual("N", "nodelist", "NODELIST", isSum, hostGroup.nodeList)
	nodeList.order = func(a, b hostGroup) int { return compareHostNames(a[0].Name, b[0].Name) }
	features := func(g hostGroup) string { return featuresOf(g[0].Labels) }
	return fieldTable[hostGroup]{
		textual("P", "partition", "PARTITION", isFreeText, func(g hostGroup) string { return g.markedPartition(defaultPartition) }),
		textual("R", "partitionname", "PARTITION", isFreeText, hostGroup.partition),
		textual("a", "available", "AVAIL", plain, fixed[hostGroup]("up")),
		textual("l", "time", "TIMELIMIT", plain, fixed[hostGroup]("infinite")),
		textual("L", "defaulttime", "DEFAULTTIME", plain, fixed[hostGroup]("n/a")),
		textual("s", "size", "JOB_SIZE", plain, fixed[hostGroup]("1-infinite")),
		textual("r", "root", "ROOT", plain, fixed[hostGroup]("no")),
		textual("h", "oversubscribe share", "OVERSUBSCRIBE", plain, fixed[hostGroup]("NO")),
		textual("p", "prioritytier", "PRIO_TIER", plain, fixed[hostGroup]("1")),
		textual("I", "priorityjobfactor", "PRIO_JOB_FACTOR", plain, fixed[hostGroup]("1")),
		textual("M", "preemptmode", "PREEMPT_MODE", plain, fixed[hostGroup]("OFF")),
		textual("B", "maxcpuspernode", "MAX_CPUS_PER_NODE", plain, fixed[hostGroup]("UNLIMITED")),
		textual("S", "allocnodes", "ALLOCNODES", plain, fixed[hostGroup]("all")),
		textual("V", "cluster", "CLUSTER", plain, fixed[hostGroup](clusterName)),
		textual("g", "groups", "GROUPS", isFreeText, func(g hostGroup) string { return cmp.Or(g[0].Team, "all") }),

		nodeList,
		counted("D", "nodes", "NODES", isSum, func(g hostGroup) int { return len(g) }),
		textual("F", "nodeaiot", "NODES(A/I/O/T)", isSum, func(g hostGroup) string { return g.countNodes().String() }),
		textual("A", "nodeai", "NODES(A/I)", isSum, func(g hostGroup) string {
			return fmt.Sprintf("%d/%d", g.countNodes().allocated, g.countNodes().idle)
		}),
		textual("C", "cpusstate", "CPUS(A/I/O/T)", isSum, func(g hostGroup) string { return g.countCPUs().String() }),

		textual("n", "nodehost", "HOSTNAMES", plain, func(g hostGroup) string { return g[0].Name }),
		textual("o", "nodeaddr", "NODE_ADDR", plain, hostGroup.address),
		textual("t", "statecompact", "STATE", plain, func(g hostGroup) string { return hostStateNames[g.state()].short }).orderedBy(byState),
		textual("T", "statelong", "STATE", plain, func(g hostGroup) string { return hostStateNames[g.state()].long }).orderedBy(byState),
		textual("", "statecomplete", "STATECOMPLETE", plain, func(g hostGroup) string { return strings.ToLower(hostStateNames[g.state()].flags) }),
		textual("E", "reason", "REASON", isFreeText, hostGroup.reason),
		textual("u", "user", "USER", isFreeText, hostGroup.closedBy),
		textual("U", "userlong", "USER", isFreeText, hostGroup.closedBy),
		textual("H", "timestamp", "TIMESTAMP", plain, hostGroup.closedAt).
			orderedBy(func(g hostGroup) int64 { return cmp.Or(g.closure().GetSinceUnixMs(), math.MaxInt64) }),

		counted("c", "cpus", "CPUS", plain, hostGroup.cpus),
		counted("X", "sockets", "SOCKETS", plain, hostGroup.cpus),
		textual("Y", "cores", "CORES", plain, fixed[hostGroup]("1")),
		textual("Z", "threads", "THREADS", plain, fixed[hostGroup]("1")),
		textual("z", "socketcorethread", "S:C:T", plain, func(g hostGroup) string { return fmt.Sprintf("%d:1:1", g.cpus()) }),
		textual("O", "cpusload", "CPU_LOAD", plain, fixed[hostGroup]("N/A")),
		counted("m", "memory", "MEMORY", plain, hostGroup.memoryMB),
		counted("", "allocmem", "ALLOCMEM", plain, hostGroup.usedMB),
		counted("e", "freemem", "FREE_MEM", plain, func(g hostGroup) int { return g.memoryMB() - g.usedMB() }),
		textual("d", "disk", "TMP_DISK", plain, fixed[hostGroup]("0")),
		textual("w", "weight", "WEIGHT", plain, fixed[hostGroup]("1")),
		textual("G", "gres", "GRES", plain, func(g hostGroup) string { return g.gres(g[0].Spec.GetDevices()) }),
		textual("", "gresused", "GRES_USED", plain, func(g hostGroup) string { return g.gres(g[0].UsedDevices) }),
		textual("f", "features", "AVAIL_FEATURES", isFreeText, features),
		textual("b", "features_act", "ACTIVE_FEATURES", isFreeText, features),
		textual("v", "version", "VERSION", plain, fixed[hostGroup](slurm.Version)),
	}.withEmpty("comment=COMMENT extra=EXTRA port=PORT reservation=RESERVATION=i")
}
