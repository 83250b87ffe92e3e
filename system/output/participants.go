package output

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// participantsTimeout leaves a host the time to wait for a silent process, and to describe it.
	participantsTimeout = 10 * time.Second
	// maxAsked bounds the runs that are asked, and maxParticipantBytes all their answers.
	maxAsked, maxParticipantBytes = 1 << 16, 256 << 20
)

// Participants passes the processes of a world that use torch.distributed to found, one at a time.
// It omits those whose hosts do not answer.
func (s *Service) Participants(
	ctx context.Context, w *musterv1.WorldRecord, found func(*musterv1.OutputRun, *musterv1.Participant),
) {
	ctx, cancel := context.WithTimeout(ctx, participantsTimeout)
	defer cancel()
	runs, _ := s.running(w, 0, allRanks, maxAsked)
	var mu sync.Mutex
	size := 0
	eachByHost(runs, dumpsPerHost, func(run *musterv1.OutputRun) {
		m, _ := s.query(ctx, &musterv1.OutputQuery{Run: run, Participants: true})
		mu.Lock()
		defer mu.Unlock()
		for _, p := range m.GetParticipants() {
			const overhead = 200 // of a decoded message
			if size += proto.Size(p) + overhead*(1+len(p.Groups)); size <= maxParticipantBytes {
				found(run, p)
			}
		}
	})
}
