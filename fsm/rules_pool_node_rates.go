package fsm

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// sbatch chooses the number of nodes by the resources that a job needs, so it applies the defaults
// of the team itself. They act like --cpus-per-gpu, --mem-per-gpu and --mem-per-cpu, and sbatch
// sends these rates along (Resources.node_rates).
//
// `again` gives a batch job the defaults of today, like any other job. It replaces the rates that
// are defaults, and computes the CPUs and the memory of a node from them. The number of nodes
// stays, so a job keeps its rates if too few hosts could hold the larger nodes. A job of an older
// sbatch has no rates, and keeps its resources.
//
// For example, a node with 2 GPUs has got 32 GiB from a default of 16 GiB per GPU. After that
// default is raised to 24 GiB, the job runs again with 48 GiB on each node.

const mebibyte = 1 << 20

// renewNodeRates gives a batch job the present defaults of its team. It changes spec, which the
// caller owns, and returns the labels that go with it. Other specs stay as they are.
func (s *State) renewNodeRates(spec *musterv1.WorldSpec, labels []*musterv1.Label, team string) []*musterv1.Label {
	r := spec.GetResources()
	if r.GetNodeRates() == nil || !spec.Exec.GetSteps() || !s.follows(defaultsSuitEveryKind) {
		return labels
	}
	rates := withDefaultRates(r.NodeRates, s.limitsOf(team), r.GetGpus() > 0)
	if proto.Equal(rates, r.NodeRates) {
		return labels
	}
	old := proto.CloneOf(r)
	r.NodeRates = rates
	gpus := uint64(r.GetGpus())
	if rates.TakesDefaultCpus {
		cpus := max(uint64(rates.LeastCpus), gpus*uint64(rates.CpusPerGpu))
		r.MilliCpus = uint32(min(cpus*milliPerCPU, MaxMilliCPUs))
		r.HasDefaultCpus = rates.CpusPerGpu != 0
	}
	cpus := uint64(r.MilliCpus / milliPerCPU)
	if rates.TakesDefaultMemory || rates.MibPerCpu != 0 {
		mebibytes := max(cpus*uint64(rates.MibPerCpu), gpus*uint64(rates.MibPerGpu))
		r.MemoryBytes = min(mebibytes, MaxMemory/mebibyte) * mebibyte
		r.HasDefaultMemory = rates.TakesDefaultMemory && mebibytes != 0
	}
	hasGrown := r.MilliCpus > old.MilliCpus || r.MemoryBytes > old.MemoryBytes
	if hasGrown && !s.hasHostsForNodes(spec, team) {
		spec.Resources = old
		return labels
	}

	labels = slices.Clone(labels)
	if i := slices.IndexFunc(labels, func(l *musterv1.Label) bool { return l.Key == cpusLabel }); i >= 0 {
		labels[i] = &musterv1.Label{Key: cpusLabel, Value: strconv.FormatUint(cpus*uint64(Size(spec)), 10)}
	}
	return labels
}

// hasHostsForNodes reports whether the pool could hold a batch job if all hosts were open and idle.
func (s *State) hasHostsForNodes(spec *musterv1.WorldSpec, team string) bool {
	rec := &musterv1.WorldRecord{Spec: spec, Team: team}
	asks := DemandOf(rec)
	isLargeEnough := func(host *musterv1.HostSpec) bool { return RoomOf(host).Covers(asks.Each) }
	for _, name := range RequiredHosts(rec) {
		if h := s.pool.byName[name]; h != nil && !isLargeEnough(h.rec.Spec) {
			return false
		}
	}
	hostsByDomain := map[string]int{}
	for h, count := range s.hostsAllowedBy(spec, team) {
		domain, suits := asks.Suits(&musterv1.HostRecord{Team: h.Team, Spec: h.Spec}, h.Labels)
		if suits && len(h.Spec.Worlds) == 0 && isLargeEnough(h.Spec) {
			hostsByDomain[domain] += count
		}
	}
	for _, hosts := range unsorted(nil, hostsByDomain) {
		if hosts >= int(Size(spec)) {
			return true
		}
	}
	return false
}

// withDefaultRates returns a copy of some rates with the defaults in limits, which may be nil. As
// in sbatch, these are rounded up to whole CPUs and MiB.
func withDefaultRates(rates *musterv1.NodeRates, limits *musterv1.TeamLimits, hasGPUs bool) *musterv1.NodeRates {
	inMiB := func(bytes uint64) uint32 { return uint32((bytes + mebibyte - 1) / mebibyte) }
	rates = proto.CloneOf(rates)
	if rates.TakesDefaultCpus && hasGPUs {
		rates.CpusPerGpu = (limits.GetDefaultMilliCpusPerGpu() + milliPerCPU - 1) / milliPerCPU
	}
	if !rates.TakesDefaultMemory {
		return rates
	}
	if perGPU := limits.GetDefaultMemoryBytesPerGpu(); hasGPUs && perGPU != 0 {
		rates.MibPerGpu, rates.MibPerCpu = inMiB(perGPU), 0
	} else {
		rates.MibPerGpu, rates.MibPerCpu = 0, inMiB(limits.GetDefaultMemoryBytesPerCpu())
	}
	return rates
}

// renewRatesOfRoles is renewNodeRates for each role in spec. A spec that this could make too large
// keeps what it has.
func (s *State) renewRatesOfRoles(spec *musterv1.JobSpec, team string) {
	const maxBytesPerRole = 64
	if proto.Size(spec)+len(spec.Roles)*maxBytesPerRole > maxJobSpec {
		return
	}
	for _, role := range spec.Roles {
		role.Labels = s.renewNodeRates(role.World, role.Labels, team)
	}
}
