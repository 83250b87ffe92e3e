package output

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// savedFile stores tails of one world, and returns the store, and its file with the content.
func savedFile(t *testing.T, tails ...*musterv1.Excerpt) (s *store, path string, content []byte) {
	s = newStore(t.TempDir(), maxStored)
	for _, e := range tails {
		s.add(e)
		require.NoError(t, s.save(func() bool { return true }))
	}
	path = s.path(keyOf(tails[0].Run))
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return s, path, content
}

func TestRecords_DamageIsNeverShown(t *testing.T) {
	tails := []*musterv1.Excerpt{tailOf(1, 0, 0, "loss=0.125\n"), tailOf(1, 1, 7, strings.Repeat("long\n", 40))}
	saved, path, sound := savedFile(t, tails...)
	check := func(content []byte) {
		s := newStore(saved.dir, maxStored)
		s.addRecords(path, content)
		loaded := s.after(&musterv1.OutputRun{}, maxStored)
		require.Equal(t, bytes.Equal(content, sound), len(loaded) == len(tails), "%q", content)
		for i, e := range loaded {
			require.True(t, proto.Equal(tails[i], e), "%q", content)
		}
	}
	check(sound)
	for at := range sound {
		for bit := range 8 {
			flipped := slices.Clone(sound)
			flipped[at] ^= 1 << bit
			check(flipped)
		}
		zeroed := slices.Clone(sound)
		clear(zeroed[at:min(at+16, len(sound))])
		check(zeroed)
		check(sound[:at])
	}
}

// TestRecords_ServeEarlierReleases reads, extends and writes a tail as releases up to v1.4.0 do.
func TestRecords_ServeEarlierReleases(t *testing.T) {
	saved, path, content := savedFile(t, tailOf(1, 0, 0, "new "))
	read := &musterv1.Excerpt{}
	require.NoError(t, protodelim.UnmarshalFrom(bytes.NewReader(content), read))
	require.Equal(t, checksumTag, []byte(read.ProtoReflect().GetUnknown())[:len(checksumTag)])
	var earlier bytes.Buffer
	_, err := protodelim.MarshalTo(&earlier, join(read, tailOf(1, 0, 4, "old")))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, earlier.Bytes(), 0o600))

	s := newStore(saved.dir, maxStored)
	require.Empty(t, s.load())
	require.Equal(t, "new old", string(s.get(read.Run).GetData()))
}

// soundPeer is the only other node.
type soundPeer struct{ service *Service }

func (soundPeer) Others() []*musterv1.NodeStatus { return []*musterv1.NodeStatus{{Name: "n2"}} }

func (p soundPeer) Tails(_ context.Context, _ *musterv1.NodeStatus, q *musterv1.TailsRequest) (*musterv1.TailsResponse, error) {
	return p.service.Tails(q), nil
}

func TestRecords_SoundCopyReplacesADamagedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tail := tailOf(1, 0, 0, "loss=0.125")
		sound, path, content := savedFile(t, tail)
		require.NoError(t, os.WriteFile(path, bytes.Replace(content, []byte("=0"), []byte("=8"), 1), 0o600))
		s := &Service{store: newStore(sound.dir, maxStored)}
		require.Equal(t, []string{path}, s.store.load())
		s.CatchUp(t.Context(), soundPeer{&Service{store: sound}})
		require.True(t, proto.Equal(tail, s.store.get(tail.Run)))
	})
}
