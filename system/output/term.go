package output

import (
	"context"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

// recoveryTime is how long a new leader may lack runs that ended under its predecessor. Their hosts
// send the tails within a second, and other nodes after catchUpDelay.
const recoveryTime = 2 * time.Second

// termStart is the moment at which this node became the leader.
type termStart struct {
	at     time.Time
	number uint64 // of the state
}

// BeginTerm is called before this node serves as the leader.
func (s *Service) BeginTerm() {
	s.cfg.Read(func(st *fsm.State) { s.term.Store(&termStart{time.Now(), st.Number()}) })
}

// awaitRecovery delays the last read of a world that is older than the term. The reader would not
// ask again, and would take a run that this node does not know yet for one without output.
func (s *Service) awaitRecovery(ctx context.Context, w *musterv1.WorldRecord) {
	if term := s.term.Load(); term != nil && w.Created <= term.number {
		clock.Sleep(ctx, recoveryTime-time.Since(term.at))
	}
}
