package fsm

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// widen gives each number in m, at any depth, its longest encoding.
func widen(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsList():
		case f.Kind() == protoreflect.MessageKind:
			widen(v.Message())
		case f.Kind() == protoreflect.Int64Kind:
			m.Set(f, protoreflect.ValueOfInt64(-1))
		case f.Kind() == protoreflect.Uint64Kind:
			m.Set(f, protoreflect.ValueOfUint64(math.MaxUint64))
		case f.Kind() == protoreflect.Uint32Kind:
			m.Set(f, protoreflect.ValueOfUint32(math.MaxUint32))
		}
		return true
	})
}

func widest[M proto.Message](t *testing.T, m M) M {
	widen(fillMessage(t, m).ProtoReflect())
	return m
}

// A world's record fits in a state file even if all parts have the greatest size that rules give
// them. No history reaches all of them at once, so the test builds the record.
func TestBounds_LargestWorldRecord(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	cause := func(lines int) *musterv1.Cause {
		c := widest(t, &musterv1.Cause{})
		c.Machine, c.Text, c.Exit.Failure, c.Exit.LastLines = text(MaxName), text(maxText), text(maxText), text(lines)
		c.Gpu = &musterv1.GPUFault{Device: text(maxGPUText), Kind: musterv1.GPUNews_KIND_XID, Xid: math.MaxUint32}
		c.Detail = nil     // only stalls and requeues have one, and those lack the long failure
		c.Exit.Usage = nil // see exitsToStore
		return c
	}
	const rank, host = id.MaxProcs - 1, maxHosts - 1
	w := widest(t, &musterv1.WorldRecord{})
	w.World, w.Team, w.Owner, w.StoppedBy, w.MasterAddress = text(MaxName), text(MaxName), text(MaxName), text(MaxName), text(MaxName)
	w.Spec = &musterv1.WorldSpec{Exec: &musterv1.Exec{Program: text(MaxRequest)}}
	w.Labels = slices.Repeat([]*musterv1.Label{{Key: "k", Value: text(id.MaxLabelBytes / id.MaxLabels)}}, id.MaxLabels)
	w.Condition.Reason, w.End.Reason = text(maxText), text(maxText)
	w.Condition.Detail.Args, w.End.Detail.Args = nil, nil // only refusals have arguments
	w.FirstCause, w.EarlierCauses = cause(maxLines), slices.Repeat([]*musterv1.Cause{cause(maxEarlierLines)}, maxEarlierCauses)
	w.GpuCause = &musterv1.Cause{Text: text(4 * MaxName)}
	w.GpuStrikes = slices.Repeat([]*musterv1.GPUFault{{Host: text(MaxName), Device: text(maxGPUText), Xid: math.MaxUint32, AtNs: -1,
		Kind: musterv1.GPUNews_KIND_XID, AtUnixMs: -1}},
		maxIncidentFaults)
	w.Counted = slices.Repeat([]*musterv1.CountedRestart{widest(t, &musterv1.CountedRestart{})}, maxCounted)
	w.Stalled.ProtoReflect().SetUnknown(make([]byte, MaxName+maxPhaseName+maxLines)) // in place of its texts
	w.Predecessors = slices.Repeat(w.Predecessors, maxPredecessors+1)
	w.Slow = nil // a stall displaces it, and is larger
	w.FirstRanks, w.FormerHosts = slices.Repeat([]uint32{rank}, MaxUnequalPlaces), slices.Repeat([]uint32{host}, maxFormerHosts)
	w.UnixUser, w.HostsWithoutUser = text(maxUnixUser), slices.Repeat([]uint32{host}, maxHostsWithoutUser)
	w.Claim = &musterv1.Place{FirstRanks: w.FirstRanks[:MaxClaimed], Hosts: slices.Repeat([]uint32{host}, MaxClaimed), Anew: true}

	require.True(t, fits(w.Claim, 7*MaxClaimed), "a state with the largest claim must load")
	require.LessOrEqual(t, proto.Size(&musterv1.Record{Body: &musterv1.Record_World{World: w}}), maxRecord)

	// An elastic world has equal places, so its growth takes the space of the first ranks.
	hosts := slices.Repeat([]uint32{host}, MaxClaimed)
	w.FirstRanks = nil
	w.Growth.Hosts, w.Growth.WithImage, w.Growth.WithoutImage = hosts, hosts[:MaxClaimed/2], hosts[MaxClaimed/2:]
	require.LessOrEqual(t, proto.Size(&musterv1.Record{Body: &musterv1.Record_World{World: w}}), maxRecord)
}
