package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestIdentities_ExpiredOnesGiveWay(t *testing.T) {
	m, _ := secured(fsm.DefaultSettings(), "red", "revoked")
	meta := func(id string) *musterv1.RequestMeta {
		return &musterv1.RequestMeta{Id: []byte(id), Issued: m.State.Number()}
	}
	invite := func(name string) *musterv1.Refusal {
		return m.Apply(commandOf(root, &musterv1.InviteRequest{
			Meta: meta(name), Name: name, TokenHash: hashOf(name), TtlNs: int64(time.Hour),
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_READER, Team: "red"},
		}))[0].GetRefusal()
	}
	m.Apply(commandOf(root, &musterv1.RevokeRequest{Meta: meta("revoke"), Name: "revoked"}))
	var refusal *musterv1.Refusal
	for i := 0; refusal == nil; i++ {
		m.ClockNs += int64(20 * time.Millisecond)
		refusal = invite(fmt.Sprint("ci", i))
	}
	require.Contains(t, refusal.Message, "there are 65536 identities")

	m.ClockNs += int64(time.Hour)
	require.Nil(t, invite("new"))
	require.Nil(t, m.State.Identify(hashOf("ci0")))
	for _, name := range []string{"new", "red", "revoked"} {
		require.NotNil(t, m.State.Identify(hashOf(name)), name)
	}
	require.NoError(t, m.State.Check())
}
