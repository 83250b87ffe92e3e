package fsm_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func TestEncode_RoundTrip(t *testing.T) {
	g := newGenerator(7)
	for range 500 {
		g.Step()
	}
	g.Start(nil) // ends any restore
	file, err := fsmtest.Encode(g.State)
	require.NoError(t, err)
	s, err := fsm.Decode(bytes.NewReader(file))
	require.NoError(t, err)
	again, err := fsmtest.Encode(s)
	require.NoError(t, err)
	require.Equal(t, file, again)
}

// TestDecode_Damage checks that a file is refused if it is cut off or altered anywhere.
func TestDecode_Damage(t *testing.T) {
	t.Parallel()
	g := newGenerator(3)
	for range 50 {
		g.Step()
	}
	g.Start(nil)
	file, err := fsmtest.Encode(g.State)
	require.NoError(t, err)
	for n := range file {
		_, err := fsm.Decode(bytes.NewReader(file[:n]))
		require.ErrorIs(t, err, fsm.ErrStateFile, "cut off at %d", n)
	}
	for i := range file {
		bad := bytes.Clone(file)
		bad[i] ^= 0x20
		_, err := fsm.Decode(bytes.NewReader(bad))
		require.ErrorIs(t, err, fsm.ErrStateFile, "altered at %d", i)
	}
	_, err = fsm.Decode(bytes.NewReader(append(bytes.Clone(file), 0)))
	require.ErrorIs(t, err, fsm.ErrStateFile)
}

// An entry that this binary does not know is an error, not skipped.
func TestApply_RejectsUnknownEntries(t *testing.T) {
	g := newGenerator(1)
	before := g.State.Digest()
	for _, e := range []*musterv1.Entry{
		{Format: fsm.EntryFormat + 1, RaftTerm: g.Term, Epoch: g.State.Epoch()},
		{Format: fsm.EntryFormat, RaftTerm: g.Term, Epoch: g.State.Epoch(), Commands: []*musterv1.Command{{}}},
	} {
		_, err := g.State.Apply(99, g.Term, e)
		require.ErrorContains(t, err, "entry 99")
		require.Equal(t, before, g.State.Digest())
	}
}

// TestFreeze checks that later entries do not change a frozen state.
func TestFreeze(t *testing.T) {
	for seed := range uint64(5) {
		g := newGenerator(seed)
		var frozen []*fsm.Frozen
		var want [][]byte
		for i := range 1000 {
			if i%100 == 0 {
				f, err := g.State.Freeze()
				if err == fsm.ErrRestoreStaged {
					continue
				}
				require.NoError(t, err)
				now, err := fsmtest.Encode(g.State)
				require.NoError(t, err)
				frozen, want = append(frozen, f), append(want, now)
			}
			g.Step()
		}
		require.Greater(t, len(frozen), 3)
		for i, f := range frozen {
			var b bytes.Buffer
			_, err := f.WriteTo(&b)
			require.NoError(t, err)
			require.True(t, bytes.Equal(want[i], b.Bytes()), "seed %d, file %d", seed, i)
		}
	}
}
