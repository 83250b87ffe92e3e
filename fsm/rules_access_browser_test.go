package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestBrowser_Ends(t *testing.T) {
	for name, c := range map[string]struct {
		ticket bool
		after  time.Duration
		then   []proto.Message
	}{
		"a session after its time": {after: fsm.BrowserSessionTime},
		"a ticket after its time":  {ticket: true, after: fsm.TicketTime},
		"root's with the secret":   {then: []proto.Message{&musterv1.RotateRequest{Fingerprint: "next"}, &musterv1.RetireRequest{}}},
	} {
		t.Run(name, func(t *testing.T) {
			m, _ := secured(fsm.DefaultSettings())
			m.Apply(commandOf(root, &musterv1.OpenBrowserRequest{Hash: hashOf("cookie"), Ticket: c.ticket}))
			caller := m.State.IdentifyBrowser(hashOf("cookie"))
			m.ClockNs += int64(max(c.after-time.Second, 0))
			m.Apply(commandOf(nil, &musterv1.Tick{}))
			_, refusal := m.State.RightsOf(caller)
			require.Nil(t, refusal)

			m.ClockNs += int64(time.Second)
			for _, request := range append(c.then, &musterv1.SecureRequest{}) {
				m.Apply(commandOf(root, request))
			}
			_, refusal = m.State.RightsOf(caller)
			require.True(t, refusal.GetFinal())
		})
	}
}
