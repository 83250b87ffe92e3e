package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// gpuClass is what a fault means. The classes from needsReset on take the GPU out.
type gpuClass int

const (
	unknownXid gpuClass = iota
	harmlessXid
	ofApplication
	needsReset
	needsReboot
	needsRepair // only an operator returns the GPU
)

// gpuClassNames are the names of the classes in the setting xid-classes.
var gpuClassNames = []string{"unknown", "ignore", "application", "reset", "reboot", "repair"}

const xidClassesSetting = "xid-classes"

// gpuSymptom is a class, and the rest of a sentence about a GPU.
type gpuSymptom struct {
	class gpuClass
	text  string
}

// xids follows NVIDIA's catalogue. Apply reads it, so a change needs a gate.
var xids = []struct {
	gpuSymptom
	numbers []uint32
}{
	// An agent reports the verdict in Xid 154 by its kind.
	{gpuSymptom{harmlessXid, "has reported an error"}, []uint32{63, 92, 154}},
	{gpuSymptom{ofApplication, "has reported an error of the program"}, []uint32{8, 11, 13, 25, 32, 43, 45, 68, 69}},
	{gpuSymptom{ofApplication, "has reported a bad memory access"}, []uint32{31}},
	{gpuSymptom{ofApplication, "has contained a memory error"}, []uint32{94}},
	{gpuSymptom{ofApplication, "has timed out in a context switch"}, []uint32{109}},
	{gpuSymptom{needsReset, "has a memory error"}, []uint32{48, 64, 95, 140}},
	{gpuSymptom{needsReset, "has an error in its firmware"}, []uint32{62, 119, 120}},
	{gpuSymptom{needsReset, "has failed"}, []uint32{46, 110, 136, 143, 155, 156, 158}},
	{gpuSymptom{needsReboot, "lacks power"}, []uint32{54}},
	{gpuSymptom{needsReboot, "has an NVLink error"}, []uint32{74}},
	{gpuSymptom{needsReboot, "has fallen off the bus"}, []uint32{79}},
}

// otherSymptoms are the faults that are no Xids.
var otherSymptoms = map[musterv1.GPUNews_Kind]gpuSymptom{
	musterv1.GPUNews_KIND_SWITCH:       {needsReboot, "has lost its NVSwitch"},
	musterv1.GPUNews_KIND_NEEDS_RESET:  {needsReset, "needs a reset"},
	musterv1.GPUNews_KIND_NEEDS_REBOOT: {needsReboot, "needs a reboot"},
	musterv1.GPUNews_KIND_NEEDS_REPAIR: {needsRepair, "is damaged"},
	musterv1.GPUNews_KIND_LOST:         {needsReboot, "has vanished"},
}

// parseXidClasses parses the setting xid-classes.
func parseXidClasses(list string) (map[uint32]gpuClass, error) {
	const maxBytes = 512
	if len(list) > maxBytes {
		return nil, fmt.Errorf("%s has %d bytes: at most %d", xidClassesSetting, len(list), maxBytes)
	}
	classes := map[uint32]gpuClass{}
	for item := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		number, name, _ := strings.Cut(item, "=")
		xid, err := strconv.ParseUint(number, 10, 32)
		class := slices.Index(gpuClassNames, name)
		if _, twice := classes[uint32(xid)]; err != nil || class < 0 || twice {
			return nil, fmt.Errorf("%s %+.80q: name each Xid once, as in 109=reset,74=application; the classes are %s",
				xidClassesSetting, item, strings.Join(gpuClassNames, ", "))
		}
		classes[uint32(xid)] = gpuClass(class)
	}
	return classes, nil
}

func builtInSymptom(f *musterv1.GPUFault) gpuSymptom {
	if symptom, ok := otherSymptoms[f.Kind]; ok {
		return symptom
	}
	for _, row := range xids {
		if slices.Contains(row.numbers, f.Xid) {
			return row.gpuSymptom
		}
	}
	return gpuSymptom{unknownXid, "has reported an error"}
}

func (s *State) classOf(f *musterv1.GPUFault) gpuClass {
	chosen, _ := parseXidClasses(s.core.Settings.GetXidClasses())
	if class, ok := chosen[f.Xid]; ok && f.Kind == musterv1.GPUNews_KIND_XID {
		return class
	}
	return builtInSymptom(f).class
}

// xidName returns, for example, "Xid 79"; empty for a fault without a number.
func xidName(f *musterv1.GPUFault) string {
	switch {
	case f.Xid == 0:
		return ""
	case f.Kind == musterv1.GPUNews_KIND_SWITCH:
		return fmt.Sprintf("SXid %d", f.Xid)
	}
	return fmt.Sprintf("Xid %d", f.Xid)
}

// DescribeGPUFault returns a sentence such as "GPU 3 of gpu01 has fallen off the bus (Xid 79)".
func DescribeGPUFault(host string, f *musterv1.GPUFault) string {
	return strings.TrimSuffix(fmt.Sprintf("GPU %s of %s %s (%s)", f.Device, host, builtInSymptom(f).text, xidName(f)), " ()")
}

// A world keeps the fault of one of its GPUs as the cause of the failure that will follow. With a
// restart policy it does not wait for that failure. A reserved host has no spare GPUs, so there
// none goes out, and restarts count.

// gpuTrouble is a new fault of a GPU.
type gpuTrouble struct {
	host    *host
	fault   *musterv1.GPUFault
	seenNs  int64 // when the agent saw it
	sinceNs int64 // failures from then on are its results
}

// gpuFailed applies a fault of a GPU that had none.
func (s *State) gpuFailed(t gpuTrouble, boot string) {
	h, f := t.host, t.fault
	places, isFatal, provoked := s.placesOnGPU(h, f.Device), s.classOf(f) >= needsReset, false
	var users []uint64 // by generation
	for _, p := range places {
		users = append(users, s.worlds[p.World].rec.Generation)
	}
	if g := h.gpu(f.Device); g.GetLeftBy() != 0 && g.LeftNs >= t.sinceNs && s.recordOfGeneration(g.LeftBy) != nil {
		users = slices.Compact(append(users, g.LeftBy))
	}
	var culprits []uint64
	for _, generation := range users {
		if isFatal && !h.isReserved() && s.strike(s.recordOfGeneration(generation), t) {
			culprits, provoked = append(culprits, generation), true
		}
	}
	cause := s.gpuCause(h, f)
	if !isFatal || provoked {
		cause.Fault = musterv1.Cause_FAULT_UNSPECIFIED
	}
	for _, generation := range users {
		s.blameGPULate(generation, cause, t.sinceNs)
	}
	goesOut := isFatal && !h.isReserved() && (!provoked || isVerdict(f))
	for _, p := range places {
		if w := s.worlds[p.World]; s.mayRunPlace(w, p) && (goesOut || t.seenNs >= w.rec.AttemptSinceNs) {
			own := proto.CloneOf(cause)
			own.Rank, _ = RanksOf(w.rec, p.Place)
			s.expectFailure(w, own, slices.Contains(culprits, w.rec.Generation))
		}
	}
	if goesOut {
		s.takeOut(h, f, boot)
		for _, generation := range culprits {
			if rec := s.recordOfGeneration(generation); rec != nil {
				s.endCulprit(rec, cause)
			}
		}
	}
}

func (s *State) gpuCause(h *host, f *musterv1.GPUFault) *musterv1.Cause {
	cause := s.newCause(musterv1.Cause_FAULT_HOST, DescribeGPUFault(h.name, f))
	cause.Machine, cause.Gpu = h.name, &musterv1.GPUFault{Device: f.Device, Kind: f.Kind, Xid: f.Xid}
	return cause
}

// expectFailure stores the fault of a GPU on which w runs. If w has provoked it, it pays for the
// restart.
func (s *State) expectFailure(w *world, cause *musterv1.Cause, provoked bool) {
	known := s.expectedCause(w.rec)
	if provoked {
		cause.Text += "; this job has had that on several GPUs, so it counts as its own fault"
	}
	if known == nil || known.Fault != cause.Fault && (provoked || isOfGPU(cause)) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = cause })
		s.emitWorld(w, musterv1.Event_KIND_GPU, cause.Text)
	}
	// A verdict may be old, and about a GPU that a world without a number of them never uses.
	mayHang := s.isOfKeptGPU(cause) && (namesGPUs(w.rec.Spec) || !isVerdict(cause.Gpu))
	switch s.touch(w); {
	case provoked && isOfGPU(w.rec.FirstCause):
		s.correctCause(w, nil, proto.CloneOf(cause))
	case (provoked || mayHang) && w.rec.Stop == 0 && s.isRestarted(w.rec):
		s.blame(w, s.chargeable(w, cause))
		s.beginEpisode(w, false)
	}
}

// isOfGPU reports whether a GPU is at fault, and not the program. c may be nil.
func isOfGPU(c *musterv1.Cause) bool {
	return c.GetGpu() != nil && c.Fault == musterv1.Cause_FAULT_HOST
}

// isOfKeptGPU reports whether a GPU is at fault that the next attempt would get again.
func (s *State) isOfKeptGPU(c *musterv1.Cause) bool {
	return isOfGPU(c) && s.pool.byName[c.Machine] != nil && s.pool.byName[c.Machine].isReserved()
}

// expectedCause returns the fault of a GPU that would explain a failure of a world now, or nil.
func (s *State) expectedCause(w *musterv1.WorldRecord) *musterv1.Cause {
	c := w.GpuCause
	if c.GetNumber() > w.AttemptNumber && (isOfGPU(c) || s.core.ClockNs-c.AtNs <= aftermathNs) ||
		s.isOfKeptGPU(c) && w.Step <= w.EarlierStep {
		return c
	}
	return nil
}

// explainedBy returns a cause as the result of the fault of a GPU. It returns c itself if that
// changes nothing. Both may be nil.
func explainedBy(c, gpu *musterv1.Cause) *musterv1.Cause {
	if gpu == nil || !mayFollowPeer(c, nil) || c.Gpu != nil && !isOfGPU(gpu) {
		return c
	}
	c = proto.CloneOf(c)
	if c.Gpu = gpu.Gpu; !isOfGPU(gpu) {
		c.Text = clip(clipTo(c.Text, maxText/2) + GPUCauseSeparator + gpu.Text)
		return c
	}
	if c.Fault, c.Text = gpu.Fault, gpu.Text; c.Machine != gpu.Machine {
		c.Machine, c.Rank, c.Exit = gpu.Machine, gpu.Rank, nil
	}
	return c
}

// GPUCauseSeparator precedes the fault of a GPU in the text of a program's own failure.
const GPUCauseSeparator = ", and "

// chargeable returns the fault of a GPU as it counts for w: one that is kept spares no restart.
func (s *State) chargeable(w *world, gpu *musterv1.Cause) *musterv1.Cause {
	policy := w.rec.Spec.GetRestart()
	if s.isOfKeptGPU(gpu) && s.isRestarted(w.rec) && (policy == nil || s.restartsUsed(w) < policy.MaxRestarts) {
		gpu = proto.CloneOf(gpu)
		gpu.Fault = musterv1.Cause_FAULT_UNSPECIFIED
	}
	return gpu
}

// failedGPU returns the fault of a GPU of a place; nil if it has none.
func (s *State) failedGPU(p *musterv1.PlaceRecord) *musterv1.GPUFault {
	for _, g := range s.hostAt(p.Host).rec.Gpus {
		if g.Out != nil && slices.Contains(p.Devices, g.Gpu.Device) {
			return g.Out
		}
	}
	return nil
}

// leaveFailedGPU begins an episode if ranks of w run on a failed GPU, and can start again.
func (s *State) leaveFailedGPU(w *world) {
	if w.rec.GpuCause == nil || w.rec.Stop != 0 || !s.isRestarted(w.rec) {
		return
	}
	for _, p := range w.places.Values() {
		if f := s.failedGPU(p); f != nil && s.mayRunPlace(w, p) {
			if !isOfGPU(w.rec.FirstCause) {
				cause := s.gpuCause(s.hostAt(p.Host), f)
				cause.Rank, _ = RanksOf(w.rec, p.Place)
				s.blame(w, cause)
			}
			s.beginEpisode(w, false)
			return
		}
	}
	if s.expectedCause(w.rec) == nil { // so that later commands do not visit its places
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = nil })
	}
}

// A program can provoke an Xid wherever it runs, and its restarts would be free. So each job lists
// the faults of its GPUs. Those of one host in one attempt are one strike, since a board fails as a
// whole. They share their AtUnixMs. Three strikes alike within a day are the job's own fault.

const (
	strikesToConvict, strikesNs = 3, day
	maxStrikes                  = 16
	// A world with more GPUs meets real faults sooner, so its strikes expire in proportion.
	strikesGPUs = 256
)

// strikesOf returns the recent strikes of a world, or of its job.
func (s *State) strikesOf(w *musterv1.WorldRecord) []*musterv1.GPUFault {
	all := w.GpuStrikes
	if r, _ := s.roleOf(w); r != nil {
		all = r.job.rec.GpuStrikes
	}
	_, gpus := sizeOfSpec(w.Spec)
	lastNs := strikesNs / int64(max(gpus/strikesGPUs, 1))
	return slices.DeleteFunc(slices.Clone(all), func(f *musterv1.GPUFault) bool { return s.core.ClockNs-f.AtNs > lastNs })
}

// areAlike reports whether two faults are the same Xid, or the same verdict from any source.
func areAlike(a, b *musterv1.GPUFault) bool {
	return a.Kind == b.Kind && (isVerdict(a) || a.Xid == b.Xid)
}

// convicting returns the faults like f if they are enough; else nil. Two strikes of several GPUs
// each are, since a wide job may leave no room for a third. That omits the verdicts that all GPUs
// of a broken host get.
func convicting(strikes []*musterv1.GPUFault, f *musterv1.GPUFault) []*musterv1.GPUFault {
	alike := slices.DeleteFunc(slices.Clone(strikes), func(old *musterv1.GPUFault) bool { return !areAlike(old, f) })
	gpus, wide := map[int64]int{}, 0
	for _, old := range alike {
		if gpus[old.AtUnixMs]++; gpus[old.AtUnixMs] == 2 && (!isVerdict(f) || f.Kind == musterv1.GPUNews_KIND_NEEDS_RESET) {
			wide++
		}
	}
	if len(gpus) < strikesToConvict && wide < 2 {
		return nil
	}
	return alike
}

// withFault adds a fault of w to the strikes. A GPU that fails alike again stays in its strike.
func (s *State) withFault(strikes []*musterv1.GPUFault, w *musterv1.WorldRecord, t gpuTrouble) []*musterv1.GPUFault {
	f, sinceNs := proto.CloneOf(t.fault), w.AttemptSinceNs
	f.Host = t.host.name
	isOwn := func(p *musterv1.PlaceRecord) bool { return p.World == w.World }
	if w.Ended == 0 && !slices.ContainsFunc(s.placesOnGPU(t.host, f.Device), isOwn) {
		sinceNs = t.sinceNs // the attempt that had the GPU is over
	} else if r, _ := s.roleOf(w); r != nil && r.job.isArray() {
		sinceNs = max(sinceNs, f.AtNs-lateGPUNs)
	}
	for _, old := range strikes {
		f.AtUnixMs = max(f.AtUnixMs, old.AtUnixMs+1)
	}
	for i, old := range strikes {
		if old.Host == f.Host && areAlike(old, f) && (old.AtNs > sinceNs || old.Device == f.Device) {
			if f.AtUnixMs = old.AtUnixMs; old.Device == f.Device {
				return append(slices.Delete(strikes, i, i+1), f)
			}
		}
	}
	return append(strikes[max(0, len(strikes)-maxStrikes+1):], f)
}

// strike counts a fault against a world, and reports whether its program has provoked it. Then the
// GPUs return that the same Xid has taken out.
func (s *State) strike(w *musterv1.WorldRecord, t gpuTrouble) (provoked bool) {
	f, g := t.fault, t.host.gpu(t.fault.Device)
	if f.Kind == musterv1.GPUNews_KIND_SWITCH || isVerdict(f) && g.GetReturnedNs() != 0 && s.mayRelapse(g) {
		return false // an operator may have returned a GPU that was still broken
	}
	strikes := s.withFault(s.strikesOf(w), w, t)
	if r, _ := s.roleOf(w); r != nil {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.GpuStrikes = strikes })
	} else {
		s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.GpuStrikes = strikes })
	}
	if isVerdict(f) { // it may also follow an Xid that the job has provoked there
		return slices.ContainsFunc(strikes, func(old *musterv1.GPUFault) bool {
			return old.Host == t.host.name && old.Device == f.Device && convicting(strikes, old) != nil
		})
	}
	alike := convicting(strikes, f)
	for _, old := range alike {
		other := s.pool.byName[old.Host]
		if other == nil {
			continue
		}
		if g := other.gpu(old.Device); g.GetOut() != nil && areAlike(g.Out, f) && g.Out.AtNs == old.AtNs && !g.NeedsOperator {
			s.updateGPU(other, old.Device, func(g *musterv1.GPUState) { g.Out, g.Boot = nil, "" })
		}
	}
	return alike != nil
}

// endCulprit ends a world, or its whole job, since each further attempt or task would cost a GPU.
func (s *State) endCulprit(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	end, w := failed("it has left several GPUs unusable: "+cause.Text), s.byGeneration[rec.Generation]
	switch r, _ := s.roleOf(rec); {
	case r != nil && !r.job.hasEnded():
		s.stopJob(r.job, end, 0)
	case w != nil && w.rec.Stop != 0:
		s.endInstead(w, end)
	case w != nil:
		s.beginStop(endAll([]*world{w}, end), false, 0, end.Reason)
	}
}
