package workload

import (
	"testing"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// stretchOf returns a stretch with a creation of key-1 at each position. Its number is ten times
// that.
func stretchOf(from uint64, err error, positions ...uint64) *stretch {
	s := &stretch{from: from, to: from, err: err, ended: time.Now().Add(time.Hour)}
	for _, p := range positions {
		s.to = 10 * p
		s.events = append(s.events, seenEvent{Event: &musterv1.Event{Number: s.to, Position: p, World: "key-1", Kind: eventKinds[verbCreate]}})
	}
	return s
}

func watcherOf(stretches ...*stretch) *watcher { return &watcher{stretches: stretches} }

func TestWatcher_CheckOrder(t *testing.T) {
	for s, want := range map[*stretch]string{
		stretchOf(15, nil, 2, 3, 4): "",
		stretchOf(20, nil, 2, 3):    "got the event",
		stretchOf(15, nil, 2, 2, 3): "got the event",
		stretchOf(15, nil, 2, 4):    "got the event",
	} {
		record := NewRecord()
		watcherOf(s).checkOrder(record)
		requireVerdict(t, record, want)
	}
}

func TestWatcher_CheckGaps(t *testing.T) {
	compacted, restored := stretchOf(5, &client.Compacted{Number: 35}, 1, 2), stretchOf(5, &client.Restored{Epoch: 35}, 1, 2)
	afterRestore := stretchOf(35, nil, 4)
	afterRestore.events[0].Kind = musterv1.Event_KIND_RESTORED
	var kept []uint64
	for i := range uint64(leastKept) {
		kept = append(kept, 4+i)
	}
	for _, c := range []struct {
		watcher *watcher
		restore bool
		want    string
	}{
		{watcherOf(compacted, stretchOf(35, nil, kept...)), false, ""},
		{watcherOf(compacted, stretchOf(35, nil, 4)), false, "must keep more"},
		{watcherOf(compacted, stretchOf(25, nil, 3)), false, "missed no event"},
		{watcherOf(compacted, stretchOf(20, nil)), false, "past that number"},
		{watcherOf(restored, afterRestore), true, ""},
		{watcherOf(restored, afterRestore), false, "no restore had begun"},
		{watcherOf(restored, stretchOf(35, nil, 4)), true, "the next event is"},
	} {
		record := NewRecord()
		if c.restore {
			record.beginRestore()
		}
		c.watcher.checkGaps(record)
		requireVerdict(t, record, c.want)
	}
}

func TestWatcher_CheckSame(t *testing.T) {
	altered := stretchOf(5, nil, 1, 2)
	altered.events[1].Text = "other"
	for s, want := range map[*stretch]string{stretchOf(15, nil, 2, 3, 4): "", stretchOf(5, nil, 2, 3): "where", altered: "where"} {
		record := NewRecord()
		watcherOf(stretchOf(5, nil, 1, 2, 3)).checkSame(record, watcherOf(s))
		requireVerdict(t, record, want)
	}
}

func TestWatcher_CheckWrites(t *testing.T) {
	for o, want := range map[operation]string{
		{key: "key-1", verb: verbCreate, answer: answerDone, floor: 15, number: 20}: "",
		{key: "key-2", verb: verbCreate, answer: answerDone, floor: 1, number: 4}:   "",
		{key: "key-2", verb: verbCreate, answer: answerDone, floor: 15, number: 20}: "has no event",
		{key: "key-1", verb: verbCreate, answer: answerDone, floor: 20, number: 25}: "has no event",
		{key: "key-1", verb: verbDelete, answer: answerDone, floor: 15, number: 20}: "has no event",
	} {
		record := NewRecord()
		watcherOf(stretchOf(5, nil, 1, 2, 3)).checkWrites(record, []operation{o})
		requireVerdict(t, record, want)
	}
}
