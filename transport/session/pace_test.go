package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// timedStream records when messages are sent.
type timedStream struct {
	grpc.BidiStreamingServer[musterv1.SessionRequest, musterv1.SessionResponse]
	sent []time.Time
}

func (s *timedStream) Send(*musterv1.SessionResponse) error {
	s.sent = append(s.sent, time.Now())
	return nil
}

// TestConnection_SlowsDownForPatientClients: the time between frames follows the size of the fleet,
// while all streams of the connection are patient.
func TestConnection_SlowsDownForPatientClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := fsmtest.NewMachine()
		machine.Start(nil)
		file, err := fsmtest.Encode(machine.State)
		require.NoError(t, err)
		_, first := lead(t, file)
		hub, client := first.hub, &timedStream{}
		newStream := func(patient bool, c *connection) *stream {
			s := &stream{hub: hub, session: first.session, out: newOutbox(&budget{}), grpc: client, patient: patient, conn: c}
			c.add(s)
			return s
		}
		c := newStream(true, &connection{}).conn
		// pauses returns the longest and the last time between two messages in five seconds.
		pauses := func() (longest, last time.Duration) {
			client.sent = []time.Time{time.Now()}
			for range 5 * time.Second / frameStep {
				time.Sleep(frameStep)
				synctest.Wait()
				for _, s := range c.streams {
					if len(s.out.wake) > 0 {
						<-s.out.wake
						require.NoError(t, s.flush())
					}
				}
			}
			for i, at := range client.sent[1:] {
				last = at.Sub(client.sent[i])
				longest = max(longest, last)
			}
			return longest, last
		}
		fleet := func(n int) {
			hub.mu.Lock()
			defer hub.mu.Unlock()
			clear(hub.streams)
			for range n {
				hub.streams[&stream{}] = struct{}{}
			}
		}

		fleet(1600)
		longest, _ := pauses()
		require.Equal(t, frameInterval, longest)
		fleet(10_000)
		longest, last := pauses()
		require.Equal(t, 1250*time.Millisecond, longest)
		require.Equal(t, longest, last)

		impatient := newStream(false, c)
		longest, _ = pauses()
		require.Equal(t, frameInterval, longest, "from its first moment")
		c.remove(impatient)
		fleet(2000)
		_, last = pauses()
		require.Equal(t, 500*time.Millisecond, last)

		very := &stream{hub: hub, session: first.session, out: newOutbox(&budget{}), grpc: client, patient: true, veryPatient: true, conn: c}
		c.add(very)
		longest, _ = pauses()
		require.Equal(t, 500*time.Millisecond, longest, "the least patient stream counts")
		c.remove(c.streams[0])
		_, last = pauses()
		require.Equal(t, 1500*time.Millisecond, last)
		c.remove(very)
		hub.leave(first)
	})
}
