package fsm

import (
	"cmp"
	"fmt"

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
// A rank that names no GPUs counts as having one if its slot would bring one on any suitable host.
// For example, with 8 CPUs per GPU and 4 GiB per CPU, a rank with 2 GPUs gets 16 CPUs and 64 GiB.
//
// The values are written into the spec at the submission, with a mark. So a changed default affects
// only later jobs, a repeated request still matches, and `again` gets the defaults of its own time.
//
// Worlds on whole or reserved hosts share nothing, and get no defaults. Batch jobs get none here,
// since their clients choose the number of nodes by the resources, and so apply the defaults first.
//
// Script: team_defaults.txt.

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
	return r
}

// withResources returns a spec with the resources r, which differ from its own only in defaults.
func withResources(spec *musterv1.WorldSpec, r *musterv1.Resources) *musterv1.WorldSpec {
	hasDefaults := func(r *musterv1.Resources) bool { return r.GetHasDefaultCpus() || r.GetHasDefaultMemory() }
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
	mayChange := HasDefaultResources(limits) || spec.GetResources().GetHasDefaultCpus() || spec.GetResources().GetHasDefaultMemory()
	if !mayChange || !s.follows(teamsHaveDefaultResources) {
		return spec
	}
	return WithDefaultResources(spec, limits, s.slotBringsGPU(spec, team))
}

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
	const maxBytesPerRole = 32
	if proto.Size(spec)+len(spec.Roles)*maxBytesPerRole > maxJobSpec {
		return
	}
	for _, role := range spec.Roles {
		if role.GetWorld() != nil {
			role.World = s.withDefaultResources(role.World, team)
		}
	}
}
