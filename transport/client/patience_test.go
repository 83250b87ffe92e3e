package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// TestMember_IsPatientInALargeFleet: a leader announces a large fleet, and then takes long for the
// next hello. A patient member keeps that session open for longer.
func TestMember_IsPatientInALargeFleet(t *testing.T) {
	for name, tt := range map[string]struct {
		lease, waits time.Duration
		windowMs     uint32
		declares     bool
	}{
		"large fleet": {testLease, 2750 * time.Millisecond, 2000, true},
		"small fleet": {testLease, maxSilence, 240, true},
		"short lease": {testLease - time.Second, maxSilence, 2000, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakes(t, "n1")
				f.lead("n1", 100, 2, "n1")
				n1 := f.nodes["n1"]
				n1.join = func(req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
					answer := joined(req, 501)
					answer.Timeouts.LeaseNs = int64(tt.lease)
					return answer, nil
				}
				declared, waited := make(chan bool, 1), make(chan time.Duration, 10)
				first := make(chan bool, 1)
				first <- true
				n1.session = func(s *fakeSession) error {
					select {
					case <-first:
						declared <- len(metadata.ValueFromIncomingContext(s.Context(), rpcstatus.PatientKey)) > 0
						if err := s.welcome(100, 2, 500); err != nil {
							return err
						}
						return s.Send(&musterv1.SessionResponse{ReturnWithinMs: tt.windowMs})
					default:
					}
					opened := time.Now()
					<-s.Context().Done()
					waited <- time.Since(opened)
					return nil
				}
				m := joinW(t, f.client(t, "n1"), MemberConfig{})
				require.Equal(t, tt.declares, <-declared)
				<-waited // it may share the timer of the first session
				require.InDelta(t, tt.waits, <-waited, float64(10*time.Millisecond))
				require.NoError(t, m.Leave(t.Context()))
			})
		})
	}
}
