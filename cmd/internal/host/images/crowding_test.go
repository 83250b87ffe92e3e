package images

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
)

// narrowEngine has room for one image, in its cache or on its disk.
type narrowEngine struct {
	fakeEngine
	store      *Store
	isDiskFull bool
}

func (e *narrowEngine) Pull(_ context.Context, source Source, _ func(_, _ uint64)) error {
	for _, c := range e.store.Records() {
		crowded := &crowdedError{inUse: map[string]machine.Space{c.CacheKey: {Bytes: 1}}}
		if e.isDiskFull {
			return crowded
		}
		if !slices.Contains(source.try.uncounted, c.CacheKey) {
			crowded.alone.diskBytes = -unlimited
			return crowded
		}
	}
	e.cached.Store(source.CacheKey(), true)
	return nil
}

func TestStore_AFullCacheDelaysAndNeverDeadlocks(t *testing.T) {
	const holderEnds = maxPullTime + time.Minute
	of := func(world, job, step uint64) Request {
		return Request{World: machine.Generation{Number: world}, Job: job, Step: step}
	}
	for name, test := range map[string]struct {
		holder, asking              Request
		runs, stepWaits, isDiskFull bool
		takes                       time.Duration
		err                         error
	}{
		"a job that runs":          {holder: of(8, 0, 0), asking: of(7, 0, 0), runs: true, takes: holderEnds},
		"an older job that waits":  {holder: of(6, 0, 0), asking: of(7, 0, 0), takes: holderEnds},
		"a younger job that waits": {holder: of(8, 0, 0), asking: of(7, 0, 0), takes: standoffPatience},
		"a younger job whose step waits": {
			holder: of(8, 0, 0), asking: of(7, 0, 1), runs: true, stepWaits: true, takes: standoffPatience,
		},
		"a standoff on a full disk": {
			holder: of(8, 0, 0), asking: of(7, 0, 0), isDiskFull: true, takes: giveUpAfter, err: errStandoff,
		},
		"another role":    {holder: of(6, 5, 0), asking: of(7, 5, 0), err: errCrowdedByItself},
		"its own script":  {holder: of(7, 0, 0), asking: of(7, 0, 1), runs: true, err: errCrowdedByItself},
		"an earlier step": {holder: of(7, 0, 1), asking: of(7, 0, 2), runs: true, takes: holderEnds},
		"a later step":    {holder: of(7, 0, 2), asking: of(7, 0, 1), runs: true, takes: standoffPatience},
	} {
		synctest.Test(t, func(t *testing.T) {
			engine := &narrowEngine{isDiskFull: test.isDiskFull}
			s := Open(engine, Host{Runs: func(uint64) bool { return test.runs }}, hclog.NewNullLogger())
			defer s.Close()
			engine.store = s
			test.holder.Owner = "another image"
			_, err := s.Provide(t.Context(), test.holder)
			require.NoError(t, err)
			for at := time.Duration(0); test.stepWaits && at < time.Minute; at += time.Second {
				time.AfterFunc(at, func() { s.NoteWaitingStep(test.holder.World) })
			}
			time.AfterFunc(holderEnds, func() { s.End(func(r Record) bool { return r.Key == test.holder.Key() }) })
			reasons := make(chan string, 2)
			time.AfterFunc(roomPoll/2, func() {
				reasons <- s.Pulls()[0].Trouble
				reasons <- s.Delay(test.asking.World, "")
			})

			began := time.Now()
			_, err = s.Provide(t.Context(), test.asking)
			require.Equal(t, test.err, err, name)
			require.InDelta(t, test.takes, time.Since(began), float64(2*roomPoll), name)
			if test.takes > 0 {
				require.Contains(t, <-reasons, "waits until there is room")
				require.Contains(t, <-reasons, "waits until there is room")
			}
		})
	}
}
