package batch

import (
	"cmp"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// This file reads what a job has asked for, what it got, and what it has used. A job that has
// started shows its grant, from its bill. A job that waits shows its request, and so does a job
// without a bill, which was submitted under older rules.
//
// CPU times cover the same attempts as the elapsed time of the row. For example, a job has 4 CPUs
// for 10 s, restarts, and has 2 CPUs for 5 s. It shows 2 CPUs, and a CPUTime of 50 s. Had it been
// requeued instead, its CPUTime would be 10 s.

// resources are those of all nodes of a row together. memory is in bytes.
type resources struct {
	cpus, gpus int
	memory     uint64
}

func wholeCPUs(milliCPUs uint64) int { return int((milliCPUs + milliPerCPU - 1) / milliPerCPU) }

func resourcesOf(a *musterv1.Bill_Amount) resources {
	return resources{cpus: wholeCPUs(a.GetMilliCpus()), gpus: int(a.GetGpus()), memory: a.GetMemoryBytes()}
}

// shareOfNode returns the mean share of one of some nodes. nodes may be 0, which counts as 1.
func (all resources) shareOfNode(nodes int) resources {
	n := max(nodes, 1)
	return resources{cpus: max(all.cpus/n, 1), gpus: all.gpus / n, memory: all.memory / uint64(n)}
}

// isBilled reports whether the row has a grant to show.
func (r *jobRow) isBilled() bool { return r.hasStarted() && len(r.bill.GetRoles()) > 0 }

func (r *jobRow) cpus() int { return r.granted().cpus }
func (r *jobRow) gpus() int { return r.granted().gpus }

// granted returns what the job got, or else what it asks for. A step has the share of one node.
func (r *jobRow) granted() resources {
	switch {
	case !r.isBilled():
		return r.requested()
	case r.isStep && len(r.bill.UnequalHosts) > 0:
		return r.grantedOn(0)
	}
	sum := &musterv1.Bill_Amount{}
	for _, role := range r.bill.Roles {
		sum.MilliCpus += role.Granted.GetMilliCpus()
		sum.MemoryBytes += role.Granted.GetMemoryBytes()
		sum.Gpus += role.Granted.GetGpus()
	}
	return resourcesOf(sum).shareOfNode(r.share)
}

// grantedOn returns what the job got on the node with an index; the mean if the bill does not say.
func (r *jobRow) grantedOn(node int) resources {
	for _, hosts := range r.bill.GetUnequalHosts() {
		if node < int(hosts.Count) {
			return resourcesOf(hosts.Each)
		}
		node -= int(hosts.Count)
	}
	return r.granted().shareOfNode(r.nodes)
}

// requested returns what the job asks for.
func (r *jobRow) requested() resources {
	if recorded := r.job.Bill.GetRequested(); recorded != nil {
		return resourcesOf(recorded).shareOfNode(r.share)
	}
	perRank := cmp.Or(r.spec.GetResources().GetMemoryBytes(), r.record.RankMemoryBytes)
	return resources{cpus: r.requestedCPUs(), gpus: r.requestedGPUs(), memory: perRank * uint64(r.ranks())}
}

// requestedCPUs counts a rank that asks for no CPUs as one.
func (r *jobRow) requestedCPUs() int {
	if r.record.Cpus != 0 {
		return int(r.record.Cpus) / max(r.share, 1)
	}
	perRank := uint64(cmp.Or(r.spec.GetResources().GetMilliCpus(), r.record.RankMilliCpus, milliPerCPU))
	if r.job.Bill == nil { // such jobs have always shown whole CPUs for each rank
		return r.ranks() * wholeCPUs(perRank)
	}
	return wholeCPUs(perRank * uint64(r.ranks()))
}

// requestedGPUs reads the spec for an element, since the summary counts all running tasks.
func (r *jobRow) requestedGPUs() int {
	if r.indexes == nil {
		return int(r.job.Gpus) / max(r.share, 1)
	}
	return r.ranks() * int(cmp.Or(r.spec.GetResources().GetGpus(), r.spec.GetExec().GetDevicesPerProc()))
}

func (r *jobRow) minCPUsPerNode() int      { return r.requested().shareOfNode(r.nodes).cpus }
func (r *jobRow) minMemoryPerNode() uint64 { return r.requested().shareOfNode(r.nodes).memory }

// memoryOfPeakRank returns the memory that was granted to the rank with the highest peak. Of
// unequal hosts it takes the largest, since the bill does not say which had the peak.
func (r *jobRow) memoryOfPeakRank() (bytes uint64) {
	if !r.isBilled() {
		return r.requested().memory / uint64(r.ranks())
	}
	perRank := func(a *musterv1.Bill_Amount) uint64 { return a.GetMemoryBytes() / uint64(max(a.GetRanks(), 1)) }
	for _, hosts := range r.bill.UnequalHosts {
		bytes = max(bytes, perRank(hosts.Each))
	}
	byPeak := func(a, b *musterv1.Bill_Role) int { return cmp.Compare(a.PeakMemoryBytes, b.PeakMemoryBytes) }
	return cmp.Or(bytes, perRank(slices.MaxFunc(r.bill.Roles, byPeak).Granted))
}

// attempts returns the attempts that the elapsed time covers.
func (r *jobRow) attempts() []*musterv1.Bill_Attempt {
	all := slices.Clone(r.bill.GetAttempts())
	if r.isLatestRun {
		return slices.DeleteFunc(all, (*musterv1.Bill_Attempt).GetRequeued)
	}
	return all
}

// sumOf returns the times of some attempts together.
func sumOf(attempts []*musterv1.Bill_Attempt) (held, grantedCPU, usedCPU time.Duration) {
	for _, a := range attempts {
		held += time.Duration(a.HeldMs) * time.Millisecond
		grantedCPU += time.Duration(a.GrantedCpuMs) * time.Millisecond
		usedCPU += time.Duration(a.UsedCpuMs) * time.Millisecond
	}
	return held, grantedCPU, usedCPU
}

// meanCPUs returns how many CPUs the job had on average during its elapsed time.
func (r *jobRow) meanCPUs() float64 {
	held, grantedCPU, _ := sumOf(r.attempts())
	if !r.isLatestRun { // held is a sum over several worlds
		held = r.elapsed
	}
	if !r.isBilled() || held == 0 {
		return float64(r.cpus())
	}
	return float64(grantedCPU) / float64(held)
}

// cpuTime returns CPUTime, which Slurm computes from whole seconds.
func (r *jobRow) cpuTime() time.Duration {
	cpus := r.meanCPUs()
	if r.share > 1 {
		cpus = float64(r.cpus())
	}
	return time.Duration(cpus * float64(r.elapsed.Truncate(time.Second))).Round(time.Second)
}

func (r *jobRow) knowsUsedCPU() bool { return r.isRetained() || r.isBilled() }

// usedCPU returns the CPU time of the programs. Without a bill it covers only the last attempt.
func (r *jobRow) usedCPU() (sum time.Duration) {
	if r.isBilled() {
		_, _, sum = sumOf(r.attempts())
	}
	for _, w := range r.worlds {
		for _, p := range w.Procs {
			exit := p.Assignment.GetExit()
			isInBill := r.isBilled() && exit != nil
			if !isInBill {
				sum += time.Duration(max(p.Usage.GetCpuNs(), exit.GetUsage().GetCpuNs()))
			}
		}
	}
	return sum
}

// measuredCPU returns the used and the granted CPU time of the same attempts. It omits those whose
// CPU time was lost with a host, unless there are no others.
func (r *jobRow) measuredCPU() (used, granted time.Duration) {
	used = r.usedCPU()
	granted = time.Duration(r.meanCPUs() * float64(r.elapsed))
	_, ofAll, usedByAll := sumOf(r.attempts())
	_, ofMeasured, usedByMeasured := sumOf(slices.DeleteFunc(r.attempts(), (*musterv1.Bill_Attempt).GetLacksCpuTime))
	if ofMeasured == 0 {
		return used, granted
	}
	measuredPart := float64(ofMeasured) / float64(ofAll)
	return used - usedByAll + usedByMeasured, time.Duration(float64(granted) * measuredPart)
}
