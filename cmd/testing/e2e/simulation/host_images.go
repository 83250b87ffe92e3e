package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/images"
	"muster/cmd/testing/e2e/workload"
)

// imageEngine is the images.Engine of one agent. The cache and the containers belong to its host,
// so they outlast it.
type imageEngine struct {
	*host
	process *process
	pulling sync.Map // by images.Source.CacheKey
}

func (e *imageEngine) Open(images.Host) (adopted []images.Container, lack error) {
	for c := range e.containers.Range {
		adopted = append(adopted, heldContainer{c.(*imageContainer), e.process})
	}
	return adopted, nil
}

// Pull acts the workload.Image that the name of an image describes.
func (e *imageEngine) Pull(ctx context.Context, source images.Source, progress func(done, total uint64)) error {
	record, key := e.cluster.record, source.CacheKey()
	var image workload.Image
	if err := json.Unmarshal([]byte(source.Image.Name), &image); err != nil {
		return err
	}
	if _, isPulled := e.pulling.LoadOrStore(key, true); isPulled {
		record.Failf(pulledOnce, time.Now(), []string{e.name}, "%s pulls %s twice at a time", e.name, source.Image.Name)
	}
	defer e.pulling.Delete(key)
	switch age := time.Since(record.Began); {
	case image.IsCorrupt:
		return errors.New("a layer has a wrong digest")
	case age < image.FailsUntil:
		return puller.ErrUnavailable
	case age < image.HangsUntil:
		record.Reach(pullHung, e.name)
		<-ctx.Done()
		return ctx.Err()
	}
	total := image.Takes/2 + e.cluster.chance.upTo(image.Takes/2+1)
	for done := time.Duration(0); done < total; done += time.Second {
		progress(uint64(done), uint64(total))
		isWanted := sleep(ctx, min(time.Second, total-done))
		if e.process.alive.Err() != nil {
			record.Reach(pullOrphaned, e.name)
			return errKilled
		}
		if !isWanted {
			record.Reach(pullCanceled, e.name)
			return ctx.Err()
		}
	}
	e.cachedImages.Store(key, true)
	return nil
}

func (e *imageEngine) Has(source images.Source) bool {
	_, isCached := e.cachedImages.Load(source.CacheKey())
	return isCached
}

func (e *imageEngine) Start(_ context.Context, r images.Request) (images.Container, error) {
	if !e.paused.pass(e.process.alive, nil) || e.process.alive.Err() != nil {
		return nil, errKilled
	}
	if !e.Has(r.Source) {
		return nil, images.ErrNotCached
	}
	c := &imageContainer{
		record: r.Record(),
		ended:  make(chan struct{}),
	}
	c.end = sync.OnceFunc(func() {
		e.containers.Delete(c)
		close(c.ended)
	})
	e.containers.Store(c, true)
	return heldContainer{c, e.process}, nil
}

type imageContainer struct {
	record images.Record
	end    func()
	ended  chan struct{}
}

// heldContainer is the images.Container of one agent, which has no power once it is killed.
type heldContainer struct {
	*imageContainer
	process *process
}

func (c heldContainer) Record() images.Record { return c.record }
func (c heldContainer) Wait()                 { <-c.ended }
func (heldContainer) Remove()                 {}

func (c heldContainer) Kill() {
	if c.process.alive.Err() == nil {
		c.end()
	}
}
