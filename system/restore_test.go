package system

import (
	"bytes"
	"context"
	"crypto/rand"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/testing/bulk"
	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// manyMembers is a number of members whose file has more than maxChunksAhead chunks.
const manyMembers = 12_000

// savedMembers returns the state file of a cluster with n members.
func savedMembers(t *testing.T, n uint32) []byte {
	f, _, _ := newFake(t, nil)
	f.lead()
	for rank := range n {
		f.member(t, rank)
	}
	frozen, err := f.machine.State.Freeze()
	require.NoError(t, err)
	var file bytes.Buffer
	_, err = frozen.WriteTo(&file)
	require.NoError(t, err)
	return file.Bytes()
}

func restoreMeta() *musterv1.RequestMeta {
	id := make([]byte, 16)
	_, _ = rand.Read(id)
	return &musterv1.RequestMeta{Id: id}
}

// TestRestore_ChunksInFlight: a restore keeps maxChunksAhead chunks in flight. If one of them
// fails, the restore is refused and aborted.
func TestRestore_ChunksInFlight(t *testing.T) {
	bulk.SkipIfRaced(t)
	for _, c := range []struct {
		name          string
		changesBefore int // the chunk before which the leader changes, or 0
	}{{"one leader", 0}, {"the leader changes", 3}} {
		t.Run(c.name, func(t *testing.T) {
			file := savedMembers(t, manyMembers)
			f, _, sys := newFake(t, nil)
			f.lead()
			chunks, empty := 0, 0
			f.duringSubmit = func(cmd *musterv1.Command) {
				if cmd.GetRestoreChunk() == nil {
					return
				}
				if len(cmd.GetRestoreChunk().GetPacked()) == 0 {
					empty++
				}
				if chunks++; chunks == c.changesBefore {
					f.machine.Start(nil)
				}
			}
			out, err := sys.Restore(t.Context(), nil, restoreMeta(), true, bytes.NewReader(file))
			require.NoError(t, err)
			require.Equal(t, maxChunksAhead, f.inFlight)
			if c.changesBefore != 0 {
				require.Equal(t, musterv1.Reason_REASON_BAD_STATE_FILE, out.GetRefusal().GetReason())
				f.Read(func(s *fsm.State) { require.False(t, s.Restoring()) })
				return
			}
			require.Greater(t, chunks-empty, maxChunksAhead)
			require.GreaterOrEqual(t, empty, fsm.RestoreSteps(manyMembers), "all records are checked before the commit")
			require.Equal(t, uint32(manyMembers), out.GetRestore().GetProcs())
		})
	}
}

// TestStage_Window: many chunks are in flight only if they are large, and are committed quickly.
func TestStage_Window(t *testing.T) {
	for _, c := range []struct {
		name        string
		bytes       int
		commit      time.Duration
		maxInFlight int
	}{
		{"large and quick", maxChunk, time.Millisecond, maxLargeChunksAhead},
		{"large and slow", maxChunk, time.Second, maxChunksAhead},
		{"small", maxChunk / 4, time.Millisecond, maxChunksAhead},
	} {
		synctest.Test(t, func(t *testing.T) {
			term := &slowTerm{commit: c.commit}
			file := &upload{chunks: slices.Repeat([][]byte{make([]byte, c.bytes)}, 100)}
			out, err := stage(t.Context(), term, nil, nil, file)
			require.NoError(t, err)
			require.Nil(t, out)
			require.Equal(t, c.maxInFlight, term.maxInFlight, c.name)
			require.Zero(t, term.inFlight)
		})
	}
}

// slowTerm accepts each command after a delay.
type slowTerm struct {
	Term
	commit                time.Duration
	inFlight, maxInFlight int
}

func (s *slowTerm) Submit(context.Context, *musterv1.Command) (wait func() (*musterv1.Outcome, error)) {
	s.inFlight++
	s.maxInFlight = max(s.maxInFlight, s.inFlight)
	return func() (*musterv1.Outcome, error) {
		time.Sleep(s.commit)
		s.inFlight--
		return &musterv1.Outcome{}, nil
	}
}

// TestReceive_Bounded: receive stops reading a file that is too large.
func TestReceive_Bounded(t *testing.T) {
	file := savedMembers(t, manyMembers)
	for _, c := range []struct {
		name     string
		maxBytes int
		refused  bool
	}{
		{"fits", len(file), false},
		{"too large", len(file) / 2, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			rest := bytes.NewReader(file)
			got, err := receive(rest, int64(c.maxBytes))
			if !c.refused {
				require.NoError(t, err)
				require.NotNil(t, got.trailer)
				return
			}
			require.ErrorIs(t, err, fsm.ErrStateFile)
			require.ErrorContains(t, err, "too large")
			require.NotZero(t, rest.Len(), "the rest must not be read")
		})
	}
}

// TestRestore_ChecksFileFirst: an invalid file proposes nothing.
func TestRestore_ChecksFileFirst(t *testing.T) {
	file := savedMembers(t, 2)
	f, _, sys := newFake(t, nil)
	f.lead()
	f.duringSubmit = func(c *musterv1.Command) { t.Errorf("%T was proposed", c.Body) }
	for name, bad := range map[string][]byte{
		"empty": nil, "cut off": file[:len(file)-1], "altered": append(bytes.Clone(file[:len(file)/2]), make([]byte, len(file))...),
		"contradicts itself": contradicting(t, file),
	} {
		_, err := sys.Restore(t.Context(), nil, restoreMeta(), true, bytes.NewReader(bad))
		require.ErrorIs(t, err, fsm.ErrStateFile, name)
	}
}

// contradicting returns a complete file whose members are older than their world.
func contradicting(t *testing.T, file []byte) []byte {
	records, _, _ := fsmtest.Records(file)
	for i, body := range records {
		r := &musterv1.Record{}
		require.NoError(t, proto.Unmarshal(body, r))
		if r.GetProc() != nil {
			r.GetProc().Proc.Incarnation = 1
			var err error
			records[i], err = proto.Marshal(r)
			require.NoError(t, err)
		}
	}
	return fsmtest.File(records)
}

// TestRestore_OutlastsTheRequestWindow: the cluster forgets later requests during an upload.
// The restore still succeeds, but only once.
func TestRestore_OutlastsTheRequestWindow(t *testing.T) {
	settings := fsm.DefaultSettings()
	settings.RequestTableSize = 1000
	f, _, sys := newFake(t, settings)
	f.lead()
	file, err := fsmtest.Encode(f.machine.State)
	require.NoError(t, err)
	meta := restoreMeta()
	meta.Issued = f.machine.State.Number()
	forgetRequestsAndRestore := func() *musterv1.Outcome {
		for range settings.RequestTableSize + 10 {
			f.seal(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
				Meta: restoreMeta(), Spec: &musterv1.WorldSpec{World: "busy", Shape: &musterv1.Shape{Dims: []uint32{1}}},
			}}})
		}
		out, err := sys.Restore(t.Context(), nil, meta, true, bytes.NewReader(file))
		require.NoError(t, err)
		return out
	}
	require.Nil(t, forgetRequestsAndRestore().GetRefusal())
	f.nextTerm()
	f.lead()
	require.Equal(t, musterv1.Reason_REASON_REQUEST_TOO_OLD, forgetRequestsAndRestore().GetRefusal().GetReason())
}
