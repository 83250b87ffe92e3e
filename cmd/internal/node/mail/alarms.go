package mail

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/render"
)

// troubles has the reasons for which mail waits. Safe for concurrent use.
type troubles struct {
	log hclog.Logger

	mu       sync.Mutex
	relay    trouble // of the last delivery, unless the relay has answered about its message
	deferred map[route]trouble
}

// trouble is the latest error of a series, which has begun at since.
type trouble struct {
	err   error
	since time.Time
}

func (t trouble) continued(err error) trouble { return trouble{err, cmp.Or(t.since, time.Now())} }

func (t trouble) String() string {
	return fmt.Sprintf("for %s: %.300s", render.SpanText(time.Since(t.since)), render.OneLine(t.err.Error()))
}

// note records the result of a delivery, and logs it if it is another than before.
func (t *troubles) note(r route, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isDeferred := errors.Is(err, errDeferred)
	if err != nil && !isDeferred {
		if t.relay.err == nil {
			t.log.Warn("the mail relay fails; it is tried again", "error", err)
		}
		t.relay = t.relay.continued(err)
		return
	}
	if t.relay.err != nil {
		t.log.Info("the mail relay works again")
	}
	t.relay = trouble{}
	if !isDeferred {
		delete(t.deferred, r)
		return
	}
	if t.deferred[r].err == nil {
		t.log.Warn("the mail relay defers an address; it is tried again", "address", r.address, "error", err)
	}
	t.deferred[r] = t.deferred[r].continued(err)
}

// forget ends the trouble of a route that has no mail left.
func (t *troubles) forget(r route) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.deferred, r)
}

func (t *troubles) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.relay, t.deferred = trouble{}, map[route]trouble{}
}

// alarms describes the failure of the relay, and the address that it has deferred longest.
func (t *troubles) alarms() (texts []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.relay.err != nil {
		texts = append(texts, fmt.Sprintf("the mail relay has not accepted mail %v; the mail is kept and sent again; check --mail-relay", t.relay))
	}
	if len(t.deferred) == 0 {
		return texts
	}
	oldest := slices.MinFunc(slices.Collect(maps.Keys(t.deferred)), func(a, b route) int {
		return cmp.Or(t.deferred[a].since.Compare(t.deferred[b].since), cmp.Compare(a.address, b.address))
	})
	text := fmt.Sprintf("mail to %s has been delayed %v; it is sent again, and other addresses do not wait for it; "+
		"check the address and its mailbox", oldest.address, t.deferred[oldest])
	if len(t.deferred) > 1 {
		text += fmt.Sprintf("; deferred addresses in all: %d", len(t.deferred))
	}
	return append(texts, text)
}
