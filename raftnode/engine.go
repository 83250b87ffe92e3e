package raftnode

import (
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/peers"
)

// engine is one Raft with its transport.
type engine struct {
	*raft.Raft
	transport *peers.Transport
	reloading sync.Mutex // held during a change of Raft's settings
	stopOnce  sync.Once
	stopped   chan struct{} // closed when the goroutines of Raft have returned
}

// LastContact is that of Raft, but also counts heartbeats that arrived while Raft was busy.
func (e *engine) LastContact() time.Time {
	last, confirmed := e.Raft.LastContact(), e.transport.ConfirmedHeartbeat()
	if confirmed.After(last) {
		return confirmed
	}
	return last
}

// reload changes some of Raft's settings.
func (e *engine) reload(change func(*raft.ReloadableConfig)) {
	e.reloading.Lock()
	defer e.reloading.Unlock()
	c := e.ReloadableConfig()
	change(&c)
	_ = e.ReloadConfig(c) // It only validates them, and these are usual ones.
}

func (e *engine) setTrailingLogs(entries uint64) {
	e.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = entries })
}

// result waits for a future, but only until Raft has stopped.
//
// A Raft that stops never answers what waits in its queues: committed entries that are not applied
// yet, and proofs of leadership. Its futures have an exported field for that case, which it leaves
// empty for these. Their types are private, so only reflection can set it.
func (e *engine) result(future raft.Future) error {
	if v := reflect.ValueOf(future); v.Kind() == reflect.Pointer {
		if field := v.Elem().FieldByName("ShutdownCh"); field.CanSet() {
			field.Set(reflect.ValueOf(e.stopped))
		}
	}
	return future.Error()
}

// stop begins the shutdown. It may be called again.
func (e *engine) stop() {
	e.stopOnce.Do(func() {
		future := e.Shutdown()
		_ = e.transport.Close() // interrupts calls to other nodes
		e.transport.CloseStreams()
		go func() {
			_ = future.Error()
			close(e.stopped)
		}()
	})
}
