package images

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/host/machine"
)

// Store has the containers of a host. Safe for concurrent use.
type Store struct {
	engine Engine
	host   Host
	starts flights
	pulls  pulls
	ending sync.WaitGroup // counts the containers whose files exist

	mu         sync.Mutex
	containers map[string]*held // by Request.Key
	lack       error            // why the host cannot run images; nil if it can
	closed     bool
}

// held is a container that programs can enter.
type held struct {
	Container
	asked      time.Time // when the container was added, or last returned by Find
	stepWaited time.Time // when a step of its world last awaited an image
}

var (
	errNoEngine = errors.New("its agent runs no images")
	errEnded    = errors.New("its container has ended just before the start; start the job again")
)

// Open returns a store with the containers of the agent before this one. engine may be nil.
func Open(engine Engine, host Host, log hclog.Logger) *Store {
	s := &Store{engine: engine, host: host, lack: errNoEngine, containers: map[string]*held{}}
	s.pulls = pulls{engine: engine, log: log, progress: map[string]progress{}, waiting: map[*Request]string{}}
	s.pulls.flights.linger = pullLinger
	if engine != nil {
		s.Reopen()
	}
	return s
}

// Reopen checks again whether the host can run images, and adopts the containers that it finds. The
// store must have an engine.
func (s *Store) Reopen() {
	adopted, lack := s.engine.Open(s.host)
	for _, c := range adopted {
		s.add(c)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lack = lack
}

// Lack returns why the host cannot run images; nil if it can.
func (s *Store) Lack() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lack
}

// Has reports whether a container could start without a pull of its image.
func (s *Store) Has(source Source) bool { return s.Lack() == nil && s.engine.Has(source) }

// Provide returns the container of a request. If there is none, it builds one, after a pull of the
// image if that is not cached.
func (s *Store) Provide(ctx context.Context, r Request) (container.Info, error) {
	if lack := s.Lack(); lack != nil {
		return container.Info{}, fmt.Errorf("this host cannot run images: %w", lack)
	}
	start := func(ctx context.Context) error { return s.start(ctx, r) }
	if err := s.starts.do(ctx, r.Key(), start); err != nil {
		return container.Info{}, err
	}
	return s.Find(r)
}

// Find returns the container that Provide has built. It does not block.
func (s *Store) Find(r Request) (container.Info, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.containers[r.Key()]
	if h == nil {
		return container.Info{}, errEnded
	}
	h.asked = time.Now()
	return h.Record().Info, nil
}

// start builds the container of r unless it exists, and then ends the container that it replaces.
func (s *Store) start(ctx context.Context, r Request) error {
	if _, err := s.Find(r); err == nil {
		return nil
	}
	r.Predecessor = s.predecessorOf(r)
	for { // another pull may evict the image before the container holds it
		c, err := s.engine.Start(ctx, r)
		if err == nil {
			s.add(c)
			s.end(func(h *held) bool { return h.Container == r.Predecessor })
		}
		if !errors.Is(err, ErrNotCached) {
			return err
		}
		if err := s.fetch(ctx, r); err != nil {
			return err
		}
	}
}

func (s *Store) predecessorOf(r Request) Container {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.containers {
		other := h.Record()
		isSameWorld := other.World == r.World && other.Created == r.Created
		if isSameWorld && other.Name == r.Name && other.CacheKey == r.CacheKey() {
			return h.Container
		}
	}
	return nil
}

// add registers a container, and removes its files once it has ended. It discards the container at
// once if it is a duplicate, or if the store is closed.
func (s *Store) add(c Container) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := c.Record().Key
	if s.closed || s.containers[key] != nil {
		go discard(c)
		return
	}
	h := &held{Container: c, asked: time.Now()}
	s.containers[key] = h
	s.ending.Go(func() {
		c.Wait()
		wasStillWanted := s.end(func(other *held) bool { return other == h })
		if wasStillWanted { // only its holder was killed, and its programs need their files
			s.host.AwaitRuns(c.Record().World)
		}
		c.Remove()
	})
}

func discard(c Container) {
	c.Kill()
	c.Wait()
	c.Remove()
}

// Records describes all containers.
func (s *Store) Records() (all []Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.containers {
		all = append(all, h.Record())
	}
	return all
}

// End ends the containers that match, and does not wait for them.
func (s *Store) End(matches func(Record) bool) {
	s.end(func(h *held) bool { return matches(h.Record()) })
}

// EndUnasked ends the containers of a world that no caller has requested since the given time.
func (s *Store) EndUnasked(world machine.Generation, since time.Time) {
	s.end(func(h *held) bool { return h.Record().World == world && h.asked.Before(since) })
}

func (s *Store) end(matches func(*held) bool) (found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, h := range s.containers {
		if matches(h) {
			h.Kill()
			delete(s.containers, key)
			found = true
		}
	}
	return found
}

// Close ends all pulls and containers, and waits until their files are gone.
func (s *Store) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.pulls.flights.cancelAll()
	s.End(func(Record) bool { return true })
	s.ending.Wait()
}
