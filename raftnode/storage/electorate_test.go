package storage

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestElectorate_ForgetsAVoterOnlyAfterACommit(t *testing.T) {
	t.Parallel()
	three, two := []string{"a", "b", "c"}, []string{"a", "b"}
	before := Electorate{}.WithCommitted(Position{1, 20}, three)
	removing := before.With(Position{2, 30}, two)
	require.Equal(t, three, removing.IDs())
	require.Equal(t, three, removing.WithCommitted(Position{3, 31}, three).IDs(), "the removal was overwritten")

	removed := removing.WithCommitted(Position{2, 30}, two)
	require.Equal(t, two, removed.IDs())
	require.Equal(t, two, removed.With(Position{2, 29}, three).IDs(), "a log that lags")
	require.Equal(t, two, removed.With(Position{1, 99}, three).IDs(), "the longer log of a deposed leader")
	require.Equal(t, two, removed.WithCommitted(Position{1, 20}, three).IDs(), "an earlier commit")
	require.Equal(t, three, removing.With(Position{2, 31}, three).WithCommitted(Position{2, 30}, two).IDs(), "a later promotion")
	require.Equal(t, Position{1, 20}, before.Voters["a"], "the original is unchanged")
}

// v1.4.0 keeps a stored electorate without updating it, so it may have given n2 a vote unrecorded.
func TestElectorate_IsNotTrustedAfterAnOldRelease(t *testing.T) {
	t.Parallel()
	dir := usedDir(t, Bolt)
	s := openNode(t, dir, Bolt)
	require.NoError(t, s.SetAddresses(map[string]string{"n1": "n1:7700", "n2": "n2:7700"}))
	require.NoError(t, s.SetDoubt(&Doubt{Cause: "a torn write"}))
	require.NoError(t, s.Close())
	voters := func() []string {
		s := openNode(t, dir, Bolt)
		defer s.Close()
		return s.Identity().Electorate.IDs()
	}
	require.Equal(t, []string{"n1-00000001"}, voters())
	runOldRelease(t, dir, Bolt)
	require.Equal(t, []string{"n1-00000001", AnyServerOf("n2")}, voters())
	require.Equal(t, []string{"n1-00000001", AnyServerOf("n2")}, voters(), "after another restart")
}
