package fsm

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// fullRecord returns a message with every field set, at every depth.
func fullRecord(t *testing.T) *musterv1.ProcRecord { return fillMessage(t, &musterv1.ProcRecord{}) }

// encodedMember returns a Record of a proc as protobuf encodes it.
func encodedMember(t testing.TB, p *musterv1.ProcRecord) []byte {
	return marshal(t, &musterv1.Record{Body: &musterv1.Record_Proc{Proc: p}})
}

// someRecords returns messages with a single field, with all fields, and with special values.
func someRecords(t *testing.T) map[string]*musterv1.ProcRecord {
	place := func() *musterv1.ProcRef {
		return &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: 1<<24 - 1, Incarnation: 1<<64 - 1}
	}
	full := fullRecord(t)
	timeouts := withUnknown(proto.CloneOf(full.Timeouts))
	records := map[string]*musterv1.ProcRecord{
		"everything":       full,
		"nothing":          {Proc: place()},
		"short nonce":      {Proc: place(), Nonce: []byte{1}},
		"common nonce":     {Proc: place(), Nonce: make([]byte, 16)},
		"longer nonce":     {Proc: place(), Nonce: bytes.Repeat([]byte{2}, 17)},
		"long nonce":       {Proc: place(), Nonce: bytes.Repeat([]byte{3}, 300)},
		"unknown enums":    {Proc: place(), Mode: 255, Health: 1 << 30},
		"empty messages":   {Proc: place(), Timeouts: &musterv1.Timeouts{}, Labels: []*musterv1.Label{{}, {Key: "k"}}},
		"negative":         {Proc: place(), LastReportNs: -1, Timeouts: &musterv1.Timeouts{EvictionNs: -1}},
		"unknown timeouts": {Proc: place(), Timeouts: timeouts},
	}
	for name, p := range singleFields(full) {
		p.Proc = place()
		records[name] = p
	}
	return records
}

// TestAppendMember_EncodesLikeProtobuf checks that a record is encoded as protobuf encodes its
// message, and that it can be read again.
func TestAppendMember_EncodesLikeProtobuf(t *testing.T) {
	var shared interner
	reader := memberReader{shared: &shared}
	before := []byte("before")
	for name, p := range someRecords(t) {
		t.Run(name, func(t *testing.T) {
			want := encodedMember(t, p)
			rec := shared.recordOf(proto.CloneOf(p))
			require.Equal(t, id.SeatOf(p.Proc), rec.seat())
			require.Equal(t, len(p.Nonce) > 0, rec.joinedWith(p.Nonce), "an empty nonce never matches")
			require.False(t, rec.joinedWith(append(bytes.Clone(p.Nonce), 0)))
			require.True(t, proto.Equal(p.Proc, rec.ref()))
			require.Equal(t, append(bytes.Clone(before), want...), appendMember(bytes.Clone(before), rec, p.LastReportNs, procKind))

			detached := marshal(t, &musterv1.Record{Body: &musterv1.Record_Detached{Detached: p}})
			require.Equal(t, detached, appendMember(nil, rec, p.LastReportNs, detachedKind))

			for range 2 { // the second record shares the timeouts of the first
				read, lastReportNs := reader.read(want)
				require.NotNil(t, read, "the reader does not accept it")
				require.Equal(t, want, appendMember(nil, read, lastReportNs, procKind))
				require.Equal(t, rec, read)
			}
		})
	}
}

// TestMemberReader_CopiesInput checks that a record does not share memory with the bytes it was
// read from.
func TestMemberReader_CopiesInput(t *testing.T) {
	for name, p := range someRecords(t) {
		body := encodedMember(t, p)
		want := bytes.Clone(body)
		rec, lastReportNs := (&memberReader{shared: &interner{}}).read(body)
		clear(body)
		require.Equal(t, want, appendMember(nil, rec, lastReportNs, procKind), name)
	}
}

// TestMemberReader_OtherEncodings checks that the reader leaves everything to protobuf that
// appendMember does not write.
func TestMemberReader_OtherEncodings(t *testing.T) {
	whole := encodedMember(t, fullRecord(t))
	proc := marshal(t, fullRecord(t))
	field := func(n protowire.Number, b []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), b)
	}
	number := func(n protowire.Number) []byte {
		return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), 1)
	}
	nothing := &musterv1.ProcRecord{Proc: &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Incarnation: 1}}
	with := func(change func(p *musterv1.ProcRecord)) []byte {
		p := proto.CloneOf(nothing)
		change(p)
		return encodedMember(t, p)
	}
	reader := memberReader{shared: &interner{}}
	rec, _ := reader.read(whole)
	require.NotNil(t, rec)
	for name, body := range map[string][]byte{
		"empty":            {},
		"empty proc":       field(4, nil),
		"cut off":          whole[:len(whole)-1],
		"two records":      append(bytes.Clone(whole), whole...),
		"another kind":     field(5, proc),
		"a field twice":    field(4, append(bytes.Clone(proc), number(14)...)),
		"out of order":     field(4, append(number(14), proc...)),
		"unknown":          field(4, append(bytes.Clone(proc), number(99)...)),
		"another type":     field(4, append(number(2), proc...)),
		"not UTF-8":        bytes.Replace(whole, []byte("machine"), []byte("machin\xff"), 1),
		"timeouts damaged": field(4, append(field(1, marshal(t, nothing.Proc)), field(10, []byte{1})...)),
		"no world":         with(func(p *musterv1.ProcRecord) { p.Proc.World = "" }),
		"no role":          with(func(p *musterv1.ProcRecord) { p.Proc.Role = 0 }),
		"role unknown":     with(func(p *musterv1.ProcRecord) { p.Proc.Role = 3 }),
		"rank too high":    with(func(p *musterv1.ProcRecord) { p.Proc.Rank = 1 << 24 }),
		"no incarnation":   with(func(p *musterv1.ProcRecord) { p.Proc.Incarnation = 0 }),
	} {
		for range 2 {
			rec, _ := reader.read(body)
			require.Nil(t, rec, name)
		}
	}
}

// FuzzMemberReader checks that the reader and protobuf agree about every input that the reader
// accepts.
func FuzzMemberReader(f *testing.F) {
	f.Add(encodedMember(f, &musterv1.ProcRecord{
		Proc:  &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: 3, Incarnation: 7},
		Nonce: []byte("nonce"), Key: "k", Machine: "m", Address: "a", Labels: []*musterv1.Label{{Key: "x"}}, Mode: 1, Health: 1, Cause: "c",
		Timeouts: &musterv1.Timeouts{LeaseNs: 1}, FailedActors: []*musterv1.FailedActor{{Actor: "f"}}, FailedActorCount: 1, LastReportNs: 5,
		HighestOrder: 6, Assignment: &musterv1.Assignment{Order: 1},
	}))
	f.Fuzz(func(t *testing.T, body []byte) {
		var shared interner
		rec, lastReportNs := (&memberReader{shared: &shared}).read(body)
		if rec == nil {
			return
		}
		r := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(body, r))
		require.Empty(t, r.ProtoReflect().GetUnknown())
		require.Equal(t, appendMember(nil, shared.recordOf(r.GetProc()), r.GetProc().GetLastReportNs(), procKind), appendMember(nil, rec, lastReportNs, procKind))
	})
}

func TestAppendJoined_EncodesLikeProtobuf(t *testing.T) {
	for _, j := range []*musterv1.JoinResponse{{Proc: &musterv1.ProcRef{}}, fillMessage(t, &musterv1.JoinResponse{})} {
		want := marshal(t, &musterv1.Outcome{Body: &musterv1.Outcome_Join{Join: j}})
		require.Equal(t, append([]byte("before"), want...), appendJoined([]byte("before"), j))
	}
}
