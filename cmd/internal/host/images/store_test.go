package images

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

type pullFunc func(ctx context.Context, try int, progress func(done, total uint64)) error

type fakeEngine struct {
	pull           pullFunc
	cached         sync.Map
	tries, started atomic.Int32
}

func (*fakeEngine) Open(Host) ([]Container, error) { return nil, nil }

func (e *fakeEngine) Pull(ctx context.Context, source Source, progress func(done, total uint64)) error {
	err := e.pull(ctx, int(e.tries.Add(1)), progress)
	if err == nil {
		e.cached.Store(source.CacheKey(), true)
	}
	return err
}

func (e *fakeEngine) Has(source Source) bool {
	_, isCached := e.cached.Load(source.CacheKey())
	return isCached
}

func (e *fakeEngine) Start(_ context.Context, r Request) (Container, error) {
	if !e.Has(r.Source) {
		return nil, ErrNotCached
	}
	e.started.Add(1)
	c := &fakeContainer{record: r.Record()}
	c.alive, c.kill = context.WithCancel(context.Background())
	return c, nil
}

type fakeContainer struct {
	record Record
	alive  context.Context
	kill   func()
}

func (c *fakeContainer) Record() Record { return c.record }
func (c *fakeContainer) Kill()          { c.kill() }
func (c *fakeContainer) Wait()          { <-c.alive.Done() }
func (c *fakeContainer) Remove()        {}

func withStore(t *testing.T, pull pullFunc, test func(*testing.T, *Store, *fakeEngine)) {
	synctest.Test(t, func(t *testing.T) {
		engine := &fakeEngine{pull: pull}
		s := Open(engine, Host{}, hclog.NewNullLogger())
		defer s.Close()
		test(t, s, engine)
	})
}

// provide asks for the container of a world in the background.
func provide(ctx context.Context, s *Store, owner string, world uint64) <-chan error {
	result := make(chan error, 1)
	go func() {
		source := Source{Image: &musterv1.Image{Name: "train", Digest: "sha256:1"}, Owner: owner}
		_, err := s.Provide(ctx, Request{Source: source, World: machine.Generation{World: "w", Number: world}})
		result <- err
	}()
	synctest.Wait()
	return result
}

func pullForAnHour(ctx context.Context, _ int, progress func(done, total uint64)) error {
	for second := range uint64(3600) {
		progress(second, 3600)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
	return nil
}

func TestStore_PullsOnceForEachOwner(t *testing.T) {
	withStore(t, pullForAnHour, func(t *testing.T, s *Store, engine *fakeEngine) {
		ctx, cancel := context.WithCancel(t.Context())
		first := provide(ctx, s, "ann", 1)
		others := []<-chan error{provide(t.Context(), s, "ann", 2), provide(t.Context(), s, "ann", 2), provide(t.Context(), s, "bob", 3)}
		cancel()
		require.ErrorIs(t, <-first, context.Canceled)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Len(t, s.Pulls(), 2)
		require.EqualValues(t, 60, s.Pulls()[0].DoneBytes)
		for _, result := range others {
			require.NoError(t, <-result)
		}
		require.EqualValues(t, 2, engine.tries.Load())
		require.EqualValues(t, 2, engine.started.Load())
		require.Empty(t, s.Pulls())
	})
}

func TestStore_APullOutlastsOnlyAShortAbsence(t *testing.T) {
	for absence, tries := range map[time.Duration]int32{pullLinger / 2: 1, 2 * pullLinger: 2} {
		withStore(t, pullForAnHour, func(t *testing.T, s *Store, engine *fakeEngine) {
			ctx, cancel := context.WithCancel(t.Context())
			provide(ctx, s, "ann", 1)
			cancel()
			time.Sleep(absence)
			require.NoError(t, <-provide(t.Context(), s, "ann", 1))
			require.Equal(t, tries, engine.tries.Load())
		})
	}
}

func TestStore_GivesUpOnARegistry(t *testing.T) {
	for trouble, pull := range map[string]pullFunc{
		"no data has arrived for 1m0s": func(ctx context.Context, _ int, _ func(_, _ uint64)) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"always cut here": func(_ context.Context, _ int, progress func(_, _ uint64)) error {
			progress(5, 10)
			return fmt.Errorf("always cut here: %w", puller.ErrUnavailable)
		},
	} {
		withStore(t, pull, func(t *testing.T, s *Store, _ *fakeEngine) {
			began, result := time.Now(), provide(t.Context(), s, "ann", 1)
			time.Sleep(90 * time.Second)
			require.Contains(t, s.Pulls()[0].Trouble, trouble)
			err := <-result
			require.ErrorIs(t, err, client.ErrRegistry)
			require.ErrorContains(t, err, trouble)
			require.InDelta(t, 11, time.Since(began).Minutes(), 1)
		})
	}
}

func TestStore_TriesAgainOnlyWhatMayPass(t *testing.T) {
	damaged := errors.New("wrong digest")
	pull := func(_ context.Context, try int, progress func(_, _ uint64)) error {
		progress(uint64(try), 100) // each comes further
		if try < 30 {
			return puller.ErrUnavailable
		}
		return damaged
	}
	withStore(t, pull, func(t *testing.T, s *Store, engine *fakeEngine) {
		require.Equal(t, damaged, <-provide(t.Context(), s, "ann", 1))
		require.EqualValues(t, 30, engine.tries.Load())
	})
}

func TestStore_AStaleAnswerEndsNoContainer(t *testing.T) {
	withStore(t, pullForAnHour, func(t *testing.T, s *Store, _ *fakeEngine) {
		require.NoError(t, <-provide(t.Context(), s, "ann", 1))
		time.Sleep(time.Second)
		world, queried := s.Records()[0].World, time.Now()
		require.NoError(t, <-provide(t.Context(), s, "ann", 1))
		s.EndUnasked(world, queried)
		require.Len(t, s.Records(), 1)
		s.EndUnasked(world, queried.Add(time.Second))
		require.Empty(t, s.Records())
	})
}

func TestStore_ASlowCleanupKeepsTheCause(t *testing.T) {
	tooMany := errors.New("too many files")
	pull := func(context.Context, int, func(_, _ uint64)) error {
		time.Sleep(2 * stallTimeout)
		return tooMany
	}
	withStore(t, pull, func(t *testing.T, s *Store, _ *fakeEngine) {
		require.Equal(t, tooMany, <-provide(t.Context(), s, "ann", 1))
	})
}

func TestStore_EndsATrickle(t *testing.T) {
	pull := func(ctx context.Context, _ int, progress func(_, _ uint64)) error {
		for done := uint64(0); ctx.Err() == nil; done++ {
			progress(done, 1<<30)
			time.Sleep(stallTimeout - time.Second)
		}
		return ctx.Err()
	}
	withStore(t, pull, func(t *testing.T, s *Store, _ *fakeEngine) {
		require.Equal(t, errTooSlow, <-provide(t.Context(), s, "ann", 1))
	})
}

func TestStore_AWaitForItsTurnUsesNoRetries(t *testing.T) {
	pull := func(_ context.Context, try int, progress func(_, _ uint64)) error {
		for began := time.Now(); try == 1 && time.Since(began) < 2*giveUpAfter; time.Sleep(time.Second) {
			progress(0, 0)
		}
		if try < 10 {
			return puller.ErrUnavailable
		}
		return nil
	}
	withStore(t, pull, func(t *testing.T, s *Store, _ *fakeEngine) {
		require.NoError(t, <-provide(t.Context(), s, "ann", 1))
	})
}

func TestCacheKey_KeepsPathsApart(t *testing.T) {
	key := func(name string) string {
		return Source{Image: &musterv1.Image{Name: name, Digest: "sha256:1"}}.CacheKey()
	}
	require.NotEqual(t, key("/images/v1"), key("/images/v2"))
	require.Equal(t, key("lab/train:1"), key("lab/train:latest"))
}

// throttledEngine gets some data, and is then told to pause again and again.
type throttledEngine struct{ fakeEngine }

func (e *throttledEngine) Pull(ctx context.Context, source Source, progress func(_, _ uint64)) error {
	e.tries.Add(1)
	for round := uint64(1); ctx.Err() == nil; round++ {
		if err := source.try.retry(puller.ErrUnavailable, giveUpAfter/2); err != nil {
			return err
		}
		progress(min(round, 4), 10)
		time.Sleep(giveUpAfter / 2)
	}
	return ctx.Err()
}

func TestStore_APauseOfTheRegistryIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &throttledEngine{}
		s := Open(engine, Host{}, hclog.NewNullLogger())
		defer s.Close()
		began, result := time.Now(), provide(t.Context(), s, "ann", 1)
		require.Equal(t, puller.ErrUnavailable.Error(), s.Pulls()[0].Trouble)
		require.ErrorIs(t, <-result, client.ErrRegistry)
		require.Equal(t, 3*giveUpAfter, time.Since(began))
		require.EqualValues(t, 1, engine.tries.Load())
	})
}
