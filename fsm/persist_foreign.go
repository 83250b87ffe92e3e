package fsm

import (
	"bufio"
	"cmp"
	"io"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file serves programs that build a state file from records of their own. No rule uses it.
// Decode checks whether the result is a valid state.

// WriteFile writes a state file. records must write them in order.
func WriteFile(w io.Writer, header *musterv1.SnapshotHeader, records func(write func(*musterv1.Record))) error {
	fw := &fileWriter{w: bufio.NewWriter(w), sum: newRecordSum()}
	fw.raw([]byte(fileMagic))
	fw.frame(header)
	records(fw.record)
	fw.raw(make([]byte, 8)) // the end mark
	fw.frame(fw.sum.trailer())
	return cmp.Or(fw.err, fw.w.Flush())
}

// FitSettings moves each setting to the nearest value that ValidateSettings accepts. s must have
// timeouts.
func FitSettings(s *musterv1.Settings) {
	fitRanges(s, settings)
	t := s.Timeouts
	FitTimeouts(t)
	s.GraceNs = min(s.GraceNs, t.LeaseNs-2*t.ReportIntervalNs)
	if s.OrphanStop && t.EvictionNs != Never {
		s.OrphanNs = min(s.OrphanNs, t.LeaseNs+t.EvictionNs)
	}
}

// FitTimeouts moves each timeout of a world or member into its range.
func FitTimeouts(t *musterv1.Timeouts) {
	fitRanges(&musterv1.Settings{Timeouts: t}, timeouts)
	t.ReportIntervalNs = min(t.ReportIntervalNs, t.LeaseNs/2)
}

func fitRanges(s *musterv1.Settings, settings []settable) {
	for _, t := range settings {
		value := t.of(s).Value
		switch fitted := min(max(value, t.least), t.most); {
		case fitted == value, t.name == evictionTimeout && value == Never:
		case t.duration != nil:
			*t.duration(s) = fitted
		case t.count != nil:
			*t.count(s) = uint32(fitted)
		}
	}
}

// FitStop moves the timeout and the deadline of a stop operation into their ranges at a clock.
func FitStop(op *musterv1.StopRecord, clockNs int64) {
	op.ProcTimeoutNs, op.DeadlineNs = min(op.ProcTimeoutNs, maxTimeout), min(op.DeadlineNs, clockNs+maxTimeout)
}

// Clip truncates a reason or cause to the length that records allow.
func Clip(text string) string { return clip(text) }

// CanPlace reports whether a world with a program may wait for hosts.
func CanPlace(spec *musterv1.WorldSpec) bool {
	return ValidateShape(spec.GetShape()) == nil && equalPlaces(spec) > 0 && checkProcsPerHost(spec) == nil
}

// OutcomePacker packs the ranks of ended worlds, within the limits for all of them.
type OutcomePacker struct {
	bytes  int
	shared interner
}

// Pack returns the outcomes of the members of one world, which ascend by rank. complete is false if
// some of them exceed the limit.
func (o *OutcomePacker) Pack(generation uint64, procs []*musterv1.ProcRecord) (parts []*musterv1.EndedRanks, complete bool) {
	p, detailed := newPacker(generation), 0
	for i, proc := range procs {
		if o.bytes+maxPartBytes > maxOutcomeBytes {
			return parts, false
		}
		rec := o.shared.recordOf(proc)
		f := fateOf(rec)
		if rec.health == musterv1.Health_HEALTH_FAILED && detailed < maxDetailed {
			detailed++
		} else {
			f = f.brief()
		}
		if p.add(rec, f, proc.SinceUnixMs); p.full() || i == len(procs)-1 {
			parts = append(parts, p.finish())
			o.bytes += proto.Size(parts[len(parts)-1])
		}
	}
	return parts, true
}

// CanHaveLabels reports whether a member or world may have all these labels.
func CanHaveLabels(labels []*musterv1.Label) bool { return fitLabels(labels) }
