package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// dated is a secured cluster with a guest for an hour, an invitation, and the session of a browser.
type dated struct{ *fsmtest.Machine }

func newDated(rules uint32) dated {
	m := dated{fsmtest.NewMachine()}
	m.begin(rules)
	grant := &musterv1.Grant{Role: musterv1.Grant_ROLE_READER}
	m.Apply(
		commandOf(root, &musterv1.InviteRequest{
			Meta: &musterv1.RequestMeta{Id: []byte("guest")}, Name: "guest", TokenHash: hashOf("guest"), Grant: grant, TtlNs: int64(time.Hour),
		}),
		commandOf(root, &musterv1.InviteRequest{Meta: &musterv1.RequestMeta{Id: []byte("ann")}, Name: "ann", InvitationHash: hashOf("ann"), Grant: grant}),
		commandOf(root, &musterv1.OpenBrowserRequest{Hash: hashOf("browser")}),
	)
	return m
}

// begin starts a term of a single server that knows some rules.
func (m dated) begin(rules uint32) {
	start := fsmtest.TermStart(nil)
	start.Fingerprints, start.MachineVersion, start.Voters = []string{"aaaa"}, rules, []string{start.ServerId}
	m.Apply(commandOf(nil, &musterv1.NodeStart{Node: &musterv1.NodeRecord{ServerId: start.ServerId, Name: "n1", MachineVersion: rules}}))
	m.StartTerm(start)
}

// validWhen returns the credentials that work while the wall clock is ahead of the cluster's.
func (m dated) validWhen(ahead time.Duration) (valid []string) {
	m.AheadMs = ahead.Milliseconds()
	m.Apply(commandOf(nil, &musterv1.Tick{}))
	if _, refusal := m.State.Authorize(m.State.Identify(hashOf("guest")), &musterv1.ViewRequest{}); refusal == nil {
		valid = append(valid, "guest")
	}
	if _, refusal := m.State.Authorize(m.State.IdentifyBrowser(hashOf("browser")), &musterv1.ViewRequest{}); refusal == nil {
		valid = append(valid, "browser")
	}
	if _, refusal := m.State.Authorize(m.State.Identify(hashOf("ann")), &musterv1.TakeRequest{}); refusal == nil {
		valid = append(valid, "invitation")
	}
	return valid
}

func (m dated) requireCalendar(t *testing.T) {
	t.Helper()
	require.Equal(t, []string{"guest", "browser", "invitation"}, m.validWhen(59*time.Minute))
	require.Equal(t, []string{"browser", "invitation"}, m.validWhen(61*time.Minute))
	require.Equal(t, []string{"invitation"}, m.validWhen(13*time.Hour))
	require.Empty(t, m.validWhen(25*time.Hour))
	require.Len(t, m.validWhen(0), 3, "a wrong clock has left a trace")
}

func TestLifetime_OfEachKindOfCredential(t *testing.T) { newDated(2).requireCalendar(t) }

// TestLifetime_FromVersion1: the calendar counts once the rules have moved, also if the clock of
// the leader that moves them is far behind.
func TestLifetime_FromVersion1(t *testing.T) {
	m := newDated(1)
	require.Len(t, m.validWhen(1000*time.Hour), 3, "version 1 has only the cluster clock")
	m.ClockNs = int64(time.Minute)
	m.validWhen(0)
	m.begin(2)
	require.EqualValues(t, 2, m.State.MachineVersion())
	m.AheadMs = 0
	require.Len(t, m.validWhen(58*time.Minute+30*time.Second), 3)
	require.Len(t, m.validWhen(60*time.Minute), 2)
	require.Empty(t, m.validWhen(25*time.Hour))
}

// TestLifetime_Restore: a new cluster takes the identities of a file of either version, and the
// time since the save counts.
func TestLifetime_Restore(t *testing.T) {
	for _, rules := range []uint32{1, 2} {
		f, err := fileOf(newDated(rules).State)
		require.NoError(t, err)
		for later, valid := range map[time.Duration][]string{59 * time.Minute: {"ann", "guest"}, 61 * time.Minute: {"ann"}} {
			m, id := dated{fsmtest.NewMachine()}, []byte("restore")
			m.begin(2)
			m.AheadMs = later.Milliseconds()
			out := m.Apply(
				commandOf(root, &musterv1.RestoreBegin{Meta: &musterv1.RequestMeta{Id: id}, RestoreId: id, Header: f.header}),
				commandOf(root, &musterv1.RestoreChunk{RestoreId: id, Seq: 1, Packed: fsmtest.Pack(f.records)}),
				commandOf(root, &musterv1.RestoreCommit{RestoreId: id, Trailer: f.trailer}))
			require.Equal(t, valid, out[2].GetRestore().GetIdentityNames(), "version %d, %v later: %v", rules, later, out)
			require.NotContains(t, m.validWhen(61*time.Minute), "guest")
		}
	}
}

// TestLifetime_ListShowsTheTimeLeft: clients of version 1 subtract the cluster clock.
func TestLifetime_ListShowsTheTimeLeft(t *testing.T) {
	m := newDated(2)
	m.validWhen(40 * time.Minute)
	rights, _ := m.State.RightsOf(root)
	list := m.State.Identities(rights, &musterv1.ListRequest{})
	ann, guest := list.Identities[0].Record, list.Identities[1].Record
	require.Equal(t, 20*time.Minute, time.Duration(guest.UntilNs-list.ClockNs).Round(time.Second))
	require.Equal(t, 23*time.Hour+20*time.Minute, time.Duration(ann.Invitation.UntilNs-list.ClockNs).Round(time.Second))
	require.Zero(t, ann.UntilNs)
}
