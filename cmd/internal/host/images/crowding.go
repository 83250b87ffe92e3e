package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"muster/cmd/internal/host/machine"
)

// An image may fit into the cache, but not beside the images in use. Its pull then gives up all its
// room, and begins anew when the size that it had reached fits. So no pull waits while it holds
// room, and each try comes further than the last.
//
// Containers do hold room while their jobs wait. Job 7 may have its image on host a and wait on b,
// while job 8 has its image on b and waits on a. So it matters who holds the room:
//
//	HOLDER                          THE REQUEST
//	its own job, to that job's end  fails, since the room will never be free
//	a job that runs, or a pull      waits
//	an older job that waits too     waits
//	a younger job that waits too    waits for standoffPatience, and then exceeds the cache's bound
//
// So the oldest waiting job always advances. The steps of a job are ordered in the same way. The
// disk keeps its reserve in any case: if that is in the way, a standoff fails after giveUpAfter.

const (
	roomPoll = time.Second
	// standoffPatience lets a job start that has only just got its container.
	standoffPatience = 15 * time.Second
)

// crowdedError means that an image lacks only room which containers or other pulls hold.
type crowdedError struct {
	// needs is the size that the pull has asked for.
	needs machine.Space
	// alone is the shortage that the image would have in an empty cache. No field is positive.
	alone shortage
	// inUse has the images that containers hold, by Source.CacheKey.
	inUse map[string]machine.Space
}

func (*crowdedError) Error() string {
	return "the host's cache has no room for it beside the images in use; it waits until there is room"
}

// shortageBeside returns the shortage that remains while some images stay.
func (e *crowdedError) shortageBeside(cacheKeys []string) shortage {
	short := e.alone
	for key, size := range e.inUse {
		if slices.Contains(cacheKeys, key) {
			short.add(size)
		}
	}
	return short
}

const roomRemedy = "use smaller images, or give the host a larger --image-cache or --image-dir"

var (
	errCrowdedByItself = errors.New("it does not fit on the host beside the other images of its job; " + roomRemedy)
	errStandoff        = registryError{fmt.Errorf(
		"for %v the host's disk has been full of images whose jobs wait for others; %s", giveUpAfter, roomRemedy)}
)

// fetch returns when the image of a request is in the cache.
func (s *Store) fetch(ctx context.Context, r Request) error {
	p := &s.pulls
	p.locked(func() { p.waiting[&r] = "" })
	defer p.locked(func() { delete(p.waiting, &r) })
	next := r // Pulls reads r meanwhile
	standoffBegan := time.Now()
	for {
		err := p.await(ctx, next)
		crowded, isCrowded := errors.AsType[*crowdedError](err)
		if !isCrowded {
			return err
		}
		own, yielding := s.imagesInTheWayOf(r)
		if crowded.shortageBeside(own).exists() {
			return errCrowdedByItself
		}
		standoff := crowded.shortageBeside(slices.Concat(own, yielding))
		next.try = tryTerms{needs: crowded.needs}
		switch {
		case !standoff.exists():
			standoffBegan = time.Now()
		case standoff.isOfDisk() && time.Since(standoffBegan) >= giveUpAfter:
			return errStandoff
		case time.Since(standoffBegan) >= standoffPatience:
			next.try.uncounted = yielding
		}
		p.locked(func() { p.waiting[&r] = crowded.Error() })
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(roomPoll):
		}
	}
}

// imagesInTheWayOf returns the cache keys of the first and the last row of the table above.
func (s *Store) imagesInTheWayOf(r Request) (own, yielding []string) {
	asking := r.Record()
	for _, other := range s.Records() {
		isSameJob := other.job() == asking.job()
		switch {
		case isSameJob && other.Step == 0:
			own = append(own, other.CacheKey)
		case isSameJob && other.Step > asking.Step, other.job() > asking.job() && s.waits(other):
			yielding = append(yielding, other.CacheKey)
		}
	}
	return own, yielding
}

func (r Record) job() uint64 { return cmp.Or(r.Job, r.World.Number) }

// waits reports whether the world of a container has not started, or has a step that awaits an
// image on any host.
func (s *Store) waits(c Record) bool {
	s.mu.Lock()
	h := s.containers[c.Key]
	hasWaitingStep := h != nil && time.Since(h.stepWaited) < standoffPatience/2
	s.mu.Unlock()
	return hasWaitingStep || !s.host.Runs(c.World.Number)
}

// NoteWaitingStep records that a step of a world awaits an image now, perhaps on another host.
func (s *Store) NoteWaitingStep(world machine.Generation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.containers {
		if h.Record().World == world {
			h.stepWaited = time.Now()
		}
	}
}
