package fsm_test

import (
	"bytes"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func (r *restoring) packedChunk(id string, seq uint64, packed []byte) *musterv1.Outcome {
	return r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreChunk{RestoreChunk: &musterv1.RestoreChunk{
		RestoreId: []byte(id), Seq: seq, Packed: packed,
	}}})[0]
}

// TestRestore_BadChunk checks that a chunk which is malformed or too large ends the restore.
func TestRestore_BadChunk(t *testing.T) {
	const unpacking, reading = "a chunk cannot be unpacked", "a record cannot be read"
	for _, c := range []struct {
		name   string
		packed func(r *restoring) []byte
		want   string
	}{
		{"not packed", func(*restoring) []byte { return []byte("not packed") }, unpacking},
		{"cut off", func(r *restoring) []byte { b := fsmtest.Pack(r.records); return b[:len(b)-1] }, unpacking},
		{"a record cut off", func(*restoring) []byte { return s2.Encode(nil, []byte{5, 1, 2}) }, unpacking},
		{"an endless length", func(*restoring) []byte { return s2.Encode(nil, bytes.Repeat([]byte{0xff}, 20)) }, unpacking},
		{"too large", func(*restoring) []byte { return fsmtest.Pack([][]byte{bytes.Repeat([]byte{0xff}, 256<<10+1)}) }, unpacking},
		{"claims to be large", func(*restoring) []byte { return protowire.AppendVarint(nil, 1<<31-1) }, unpacking},
		{"of the greatest size", func(*restoring) []byte { return fsmtest.Pack([][]byte{bytes.Repeat([]byte{0xff}, 256<<10)}) }, reading},
		{"not a record", func(*restoring) []byte { return fsmtest.Pack([][]byte{{0xff}}) }, reading},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRestoring(t)
			require.Nil(t, r.begin("a", false).Body)
			refusal := r.packedChunk("a", 1, c.packed(r)).GetRefusal()
			require.Equal(t, musterv1.Reason_REASON_BAD_STATE_FILE, refusal.GetReason())
			require.Contains(t, refusal.GetMessage(), c.want)
			require.False(t, r.State.Restoring())
			require.Equal(t, 2, r.procs())
		})
	}
}

func TestPackRecords_Empty(t *testing.T) { require.Nil(t, fsm.PackRecords(nil)) }

func TestRecordSize(t *testing.T) {
	record := bytes.Repeat([]byte{7}, 300)
	require.Len(t, fsm.AppendRecord(nil, record), fsm.RecordSize(record))
}
