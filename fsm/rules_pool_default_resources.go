package fsm

import (
	"cmp"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A team may have defaults for the CPUs and the memory of a rank. They apply only where a spec
// names no value, and the first row of each resource that has a default and applies decides:
//
//	CPUs     the rank has GPUs   its GPUs times default-cpus-per-gpu
//	memory   the rank has GPUs   its GPUs times default-memory-per-gpu
//	memory   any rank            its CPUs times default-memory-per-cpu; a rank without CPUs has one
//
// For example, with 8 CPUs per GPU and 4 GiB per CPU, a rank with 2 GPUs gets 16 CPUs and 64 GiB.
//
// A rank that names no GPUs may get one with its slot. The first matching row decides how it
// counts. Lost, closed and busy hosts count like any other:
//
//	a suitable host brings GPUs        one GPU
//	another host is suitable           none
//	there are hosts, but without GPUs  none
//	no host is suitable yet            one GPU, until a suitable host without GPUs comes first
//
// A rank that counts as having none gets none on a host that joins later. So no GPU comes with the
// wrong defaults. In the last row, the spec keeps both kinds of defaults from its submission.
//
// The values are written into the spec at the submission, with a mark. So a changed default affects
// only later jobs, a repeated request still matches, and `again` gets the defaults of its own time.
//
// Worlds on whole or reserved hosts share nothing, and get no defaults. The client of a batch job
// applies them itself, and rules_pool_node_rates.go renews them.
//
// Scripts: team_defaults.txt and team_defaults_late_gpus.txt.

const milliPerCPU = 1000

// HasDefaultResources reports whether limits, which may be nil, have a default for CPUs or memory.
func HasDefaultResources(l *musterv1.TeamLimits) bool {
	return l.GetDefaultMilliCpusPerGpu() != 0 || l.GetDefaultMemoryBytesPerGpu() != 0 || l.GetDefaultMemoryBytesPerCpu() != 0
}

// checkDefaultResources returns an error if a default exceeds what a rank may have.
func checkDefaultResources(l *musterv1.TeamLimits) error {
	memory := max(l.DefaultMemoryBytesPerGpu, l.DefaultMemoryBytesPerCpu)
	if l.DefaultMilliCpusPerGpu > MaxMilliCPUs || memory > MaxMemory {
		return fmt.Errorf("defaults: %s", tooManyResources)
	}
	return nil
}

// WithDefaultResources returns a spec with the defaults of a team. slotBringsGPU is whether
// BringsSlotGPU is true for any host. The result is spec itself if nothing changes.
func WithDefaultResources(spec *musterv1.WorldSpec, limits *musterv1.TeamLimits, slotBringsGPU bool) *musterv1.WorldSpec {
	if !takesDefaultResources(spec) {
		return spec
	}
	gpus := uint64(min(roomOfRank(spec).GPUs, maxDevices)) // the spec is not checked yet
	if slotBringsGPU && !namesGPUs(spec) {
		gpus = 1
	}
	r := namedResources(spec)
	if r.MilliCpus == 0 {
		r.MilliCpus = uint32(min(gpus*uint64(limits.GetDefaultMilliCpusPerGpu()), MaxMilliCPUs))
		r.HasDefaultCpus = r.MilliCpus != 0
	}
	if r.MemoryBytes == 0 {
		milliCPUs := uint64(min(cmp.Or(r.MilliCpus, milliPerCPU), MaxMilliCPUs))
		perCPU := limits.GetDefaultMemoryBytesPerCpu()
		forCPUs := milliCPUs/milliPerCPU*perCPU + milliCPUs%milliPerCPU*perCPU/milliPerCPU // two parts, against overflow
		r.MemoryBytes = min(cmp.Or(gpus*limits.GetDefaultMemoryBytesPerGpu(), forCPUs), MaxMemory)
		r.HasDefaultMemory = r.MemoryBytes != 0
	}
	return withResources(spec, r)
}

// WithDefaultsInPool is WithDefaultResources for a cluster whose slots bring GPUs. hosts yields the
// hosts whose names the spec allows, each with the number of equal hosts for which it stands.
func WithDefaultsInPool(spec *musterv1.WorldSpec, limits *musterv1.TeamLimits, team string, hosts iter.Seq2[*musterv1.HostView, int]) *musterv1.WorldSpec {
	spec = withResources(spec, namedResources(spec))
	withGPU, withoutGPU := WithDefaultResources(spec, limits, true), WithDefaultResources(spec, limits, false)
	if proto.Equal(withGPU.Resources, withoutGPU.Resources) {
		return withGPU
	}
	r := &musterv1.Resources{Gpus: new(uint32(0)), HasDefaultGpus: true}
	proto.Merge(r, withoutGPU.Resources)
	withoutGPU = withResources(spec, r)

	asks := DemandOf(&musterv1.WorldRecord{Spec: withoutGPU, Team: team})
	var all, withGPUs, suitable, suitableWithGPUs int
	for h, count := range hosts {
		if len(h.Spec.Worlds) > 0 {
			continue
		}
		all += count
		if hasSlotGPUs(h.Spec) {
			withGPUs += count
		}
		if _, suits := asks.Suits(&musterv1.HostRecord{Team: h.Team, Spec: h.Spec}, h.Labels); !suits {
			continue
		}
		suitable += count
		if hasSlotGPUs(h.Spec) {
			suitableWithGPUs += count
		}
	}
	isCPUPool := all > 0 && withGPUs == 0
	switch {
	case suitableWithGPUs > 0:
		return withGPU
	case suitable > 0 || isCPUPool:
		return withoutGPU
	}
	undecided := &musterv1.Resources{DefaultMemoryWithoutGpus: new(defaultMemoryOf(withoutGPU.Resources))}
	proto.Merge(undecided, withGPU.Resources)
	return withResources(spec, undecided)
}

// defaultMemoryOf returns the memory of r if it is a default, and otherwise 0.
func defaultMemoryOf(r *musterv1.Resources) uint64 {
	if !r.HasDefaultMemory {
		return 0
	}
	return r.MemoryBytes
}

// BringsSlotGPU reports whether a host suits a spec of a team, and has one GPU for each slot.
// It ignores the host's name. The setting unrequested-devices decides whether ranks get the GPUs.
func BringsSlotGPU(host *musterv1.HostRecord, labels []*musterv1.Label, spec *musterv1.WorldSpec, team string) bool {
	asks := DemandOf(&musterv1.WorldRecord{Spec: spec, Team: team})
	_, suits := asks.Suits(host, labels)
	return suits && hasSlotGPUs(host.Spec)
}

func takesDefaultResources(spec *musterv1.WorldSpec) bool {
	return !OnlyReserved(spec) && !spec.WholeHosts && !spec.Exec.Steps
}

// namedResources returns a copy of the resources of a spec, without those that are defaults.
func namedResources(spec *musterv1.WorldSpec) *musterv1.Resources {
	r := &musterv1.Resources{}
	proto.Merge(r, spec.GetResources())
	if r.HasDefaultCpus {
		r.MilliCpus, r.HasDefaultCpus = 0, false
	}
	if r.HasDefaultMemory {
		r.MemoryBytes, r.HasDefaultMemory = 0, false
	}
	if r.HasDefaultGpus {
		r.Gpus, r.HasDefaultGpus = nil, false
	}
	r.DefaultMemoryWithoutGpus = nil
	return r
}

func hasDefaults(r *musterv1.Resources) bool {
	return r.GetHasDefaultCpus() || r.GetHasDefaultMemory() || r.GetHasDefaultGpus() || isUndecided(r)
}

// isUndecided reports whether r has both kinds of defaults, and waits for a first suitable host.
func isUndecided(r *musterv1.Resources) bool { return r != nil && r.DefaultMemoryWithoutGpus != nil }

// withResources returns a spec with the resources r, which differ from its own only in defaults.
func withResources(spec *musterv1.WorldSpec, r *musterv1.Resources) *musterv1.WorldSpec {
	if !hasDefaults(r) && !hasDefaults(spec.Resources) {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Resources = r
	if proto.Size(r) == 0 {
		spec.Resources = nil
	}
	return spec
}

// withDefaultResources returns the spec of a new world or role with the present defaults of a team.
func (s *State) withDefaultResources(spec *musterv1.WorldSpec, team string) *musterv1.WorldSpec {
	limits := s.limitsOf(team)
	mayChange := HasDefaultResources(limits) || hasDefaults(spec.GetResources())
	if !mayChange || !s.follows(teamsHaveDefaultResources) {
		return spec
	}
	switch {
	case !s.follows(defaultsSuitEveryKind):
		return WithDefaultResources(spec, limits, s.slotBringsGPU(spec, team))
	case !takesDefaultResources(spec):
		return spec
	case s.core.Settings.GetUnrequestedDevices() != DevicesBySlot:
		return WithDefaultResources(spec, limits, false)
	}
	return WithDefaultsInPool(spec, limits, team, s.hostsAllowedBy(spec, team))
}

// hostsAllowedBy yields the hosts for WithDefaultsInPool. An avoided host has a negative count,
// since the sample of its class includes it.
func (s *State) hostsAllowedBy(spec *musterv1.WorldSpec, team string) iter.Seq2[*musterv1.HostView, int] {
	w := &world{rec: &musterv1.WorldRecord{Spec: spec, Team: team}}
	viewOf := func(h *host) *musterv1.HostView {
		return &musterv1.HostView{Team: h.rec.Team, Spec: h.rec.Spec, Labels: h.labels}
	}
	return func(yield func(*musterv1.HostView, int) bool) {
		for h, count := range s.hostsToCount(w) {
			if !yield(viewOf(h), count) {
				return
			}
		}
		for _, h := range s.hostsAvoidedByName(w) {
			if !yield(viewOf(h), -1) {
				return
			}
		}
	}
}

// slotBringsGPU reports whether a suitable host brings GPUs. Before defaultsSuitEveryKind, that
// alone decides whether a rank counts as having one.
func (s *State) slotBringsGPU(spec *musterv1.WorldSpec, team string) bool {
	if !takesGPUsOfSlots(spec) || s.core.Settings.GetUnrequestedDevices() != DevicesBySlot {
		return false
	}
	w := &world{rec: &musterv1.WorldRecord{Spec: spec, Team: team}}
	suitable := 0
	for h, hosts := range s.hostsToCount(w) {
		if BringsSlotGPU(h.rec, h.labels, spec, team) {
			suitable += hosts
		}
	}
	for _, h := range s.hostsAvoidedByName(w) {
		if BringsSlotGPU(h.rec, h.labels, spec, team) {
			suitable--
		}
	}
	return suitable > 0
}

// withDefaultsOf returns the spec of a repeated request with the defaults that the stored spec got.
func (s *State) withDefaultsOf(stored, spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if !takesDefaultResources(spec) || !s.follows(teamsHaveDefaultResources) {
		return spec
	}
	r, got := namedResources(spec), stored.GetResources()
	if r.MilliCpus == 0 && got.GetHasDefaultCpus() {
		r.MilliCpus, r.HasDefaultCpus = got.MilliCpus, true
	}
	if r.MemoryBytes == 0 && got.GetHasDefaultMemory() {
		r.MemoryBytes, r.HasDefaultMemory = got.MemoryBytes, true
	}
	if r.Gpus == nil && got.GetHasDefaultGpus() {
		r.Gpus, r.HasDefaultGpus = new(uint32(0)), true
	}
	if isUndecided(got) {
		r.DefaultMemoryWithoutGpus = new(got.GetDefaultMemoryWithoutGpus())
	}
	return withResources(spec, r)
}

// withResourcesOfTeam fills in the CPUs and the memory that a request leaves open. They come from
// the spec of the living world w, which may be nil, or else from the defaults of the team.
func (s *State) withResourcesOfTeam(w *world, team string, u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	spec := s.withDefaultResources(u.GetSpec(), team)
	if w.hasSpec() {
		spec = s.withDefaultsOf(w.rec.Spec, u.GetSpec())
	}
	if spec == u.GetSpec() {
		return u
	}
	u = proto.CloneOf(u)
	u.Spec = spec
	return u
}

// giveRolesDefaults gives each role in spec, which the caller owns, the present defaults of a team.
// A spec that they would make too large keeps what it has.
func (s *State) giveRolesDefaults(spec *musterv1.JobSpec, team string) {
	if !s.hasRoomForDefaults(spec) {
		return
	}
	for _, role := range spec.Roles {
		if role.GetWorld() != nil {
			role.World = s.withDefaultResources(role.World, team)
		}
	}
}

func (s *State) hasRoomForDefaults(spec *musterv1.JobSpec) bool {
	maxBytesPerRole := 32
	if s.follows(defaultsSuitEveryKind) {
		maxBytesPerRole = 48 // an undecided spec has a further field
	}
	return proto.Size(spec)+len(spec.Roles)*maxBytesPerRole <= maxJobSpec
}

// reviewDefaultsFor gives the defaults for ranks without GPUs to the jobs that have waited for a
// first suitable host, if h is that host and brings no GPUs. They may never fit it otherwise.
func (s *State) reviewDefaultsFor(h *host) {
	if !s.follows(defaultsSuitEveryKind) || h.isReserved() || hasSlotGPUs(h.rec.Spec) {
		return
	}
	for _, w := range s.pool.waiting.Items() {
		if r := s.defaultsWithoutGPUs(w.rec.Spec, w.rec.Team, h); r != nil && w.places.Len() == 0 {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Resources, rec.SlotGpus = r, false })
			s.touch(w)
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if j.hasEnded() {
			continue
		}
		for i, role := range j.rec.Spec.Roles {
			r := s.defaultsWithoutGPUs(role.World, j.rec.Team, h)
			if r != nil && s.hasRoomForDefaults(j.rec.Spec) {
				s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec.Roles[i].World.Resources = r })
			}
		}
	}
}

// defaultsWithoutGPUs returns the other defaults that an undecided spec got at its submission, if h
// suits it and no suitable host brings GPUs. Otherwise it returns nil.
func (s *State) defaultsWithoutGPUs(spec *musterv1.WorldSpec, team string, h *host) *musterv1.Resources {
	if !isUndecided(spec.GetResources()) || namesGPUs(spec) || !takesDefaultResources(spec) {
		return nil
	}
	asks := DemandOf(&musterv1.WorldRecord{Spec: spec, Team: team})
	if _, suits := asks.suits(h); !suits || s.slotBringsGPU(spec, team) {
		return nil
	}
	r := namedResources(spec)
	r.Gpus, r.HasDefaultGpus = new(uint32(0)), true
	if r.MemoryBytes == 0 {
		r.MemoryBytes = min(spec.Resources.GetDefaultMemoryWithoutGpus(), MaxMemory)
		r.HasDefaultMemory = r.MemoryBytes != 0
	}
	return r
}
