package fsm

import (
	"errors"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// wanted returns how many processes a spec asks for. definite is false if the world is open or has
// not been created yet.
func wanted(spec *musterv1.WorldSpec) (n uint32, definite bool) {
	if spec == nil || spec.GetShape().GetOpen() {
		return 0, false
	}
	n = 1
	for _, d := range spec.GetShape().GetDims() {
		n *= d
	}
	return n, true
}

// ValidateShape refuses a dimension of 0, and a product that exceeds the greatest number of procs
// in a world.
func ValidateShape(shape *musterv1.Shape) error {
	n := uint64(1)
	for _, d := range shape.GetDims() {
		if d == 0 {
			return errors.New("a dimension is 0: each must be at least 1")
		}
		if n *= uint64(d); n > id.MaxProcs {
			return fmt.Errorf("more than %d procs: the product of the dimensions must not exceed that", id.MaxProcs)
		}
	}
	return nil
}

// checkElastic refuses a range of sizes that no world can have.
func checkElastic(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const invalid, contradicts = musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_CONTRADICTS
	e, each := spec.GetElastic(), spec.GetProcsPerHost()
	switch {
	case e == nil:
		return nil
	case e.MinProcs == 0 || e.MinProcs >= e.MaxProcs || e.MaxProcs > id.MaxProcs:
		return refuseField(invalid, "spec.elastic",
			"%d to %d procs: the minimum must be at least 1, and the maximum above it and at most %d", e.MinProcs, e.MaxProcs, id.MaxProcs)
	case e.GrowAfterNs < 0 || e.GrowAfterNs > maxTimeout:
		return refuseField(invalid, "spec.elastic.grow_after_ns", "%v: must be 0 to %v", nanoseconds(e.GrowAfterNs), nanoseconds(maxTimeout))
	case spec.Exec == nil || spec.Restart.GetRanks() != musterv1.RestartPolicy_RANKS_ALL:
		return refuseField(contradicts, "spec.elastic", "all ranks start again when the size changes: give a program and --restart all")
	case each == 0 || e.MinProcs%each != 0 || e.MaxProcs%each != 0:
		return refuseField(contradicts, "spec.procs_per_host", "the size changes by whole places: give a number that divides %d and %d",
			e.MinProcs, e.MaxProcs)
	case e.MaxProcs/each > maxPlaces:
		return refuseField(invalid, "spec.elastic", "%d places: at most %d, so put more procs on a host", e.MaxProcs/each, maxPlaces)
	case len(spec.Shape.GetDims()) != 1 || !isInRange(spec, uint64(Size(spec))):
		return refuseField(contradicts, "spec.shape", "an elastic world needs one dimension within its range, such as %d", e.MinProcs)
	}
	return nil
}

// checkProcsPerHost refuses a spec whose places are too large for any host, or too many.
func checkProcsPerHost(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if n, definite := wanted(spec); definite && min(n, spec.GetProcsPerHost()) > maxPerHost {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"a host of world %s would run %d procs: at most %d", spec.GetWorld(), min(n, spec.GetProcsPerHost()), maxPerHost)
	}
	if n := equalPlaces(spec); spec.GetExec() != nil && n > maxPlaces {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"world %s would have %d places with %d procs each: at most %d, so put more procs on a host", spec.GetWorld(), n, spec.GetProcsPerHost(), maxPlaces)
	}
	if n := spec.GetExec().GetDevicesPerProc(); n > maxDevices {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.exec.devices_per_proc", "%d: at most %d", n, maxDevices)
	}
	return nil
}
