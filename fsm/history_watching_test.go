package fsm_test

import (
	"fmt"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// watching is two watchers. One reads the events after every entry, the other after every
// twentieth. The second must receive the same events, or be told that some are missing.
type watching struct {
	from, lateFrom uint64
	since          []*musterv1.Event // received by the first since the second last read
	reads          int
}

func (w *watching) read(s *fsm.State) error {
	if w.from == 0 {
		*w = watching{from: s.Number(), lateFrom: s.Number()}
		return nil
	}
	r := s.Watch(fsm.AllRights(), &musterv1.WatchRequest{From: w.from})
	if r.Restored != 0 {
		if r.Restored != s.Epoch() || w.from >= r.Restored {
			return fmt.Errorf("a watcher from number %d is told of a restore at %d, but the epoch is %d", w.from, r.Restored, s.Epoch())
		}
		*w = watching{from: r.Restored, lateFrom: r.Restored}
		r = s.Watch(fsm.AllRights(), &musterv1.WatchRequest{From: w.from})
	}
	if r.Compacted != 0 {
		return fmt.Errorf("one entry displaced its own events, up to %d", r.Compacted)
	}
	if err := checkAscending(w.from, r, s); err != nil {
		return err
	}
	w.since, w.from = append(w.since, r.Events...), r.Number
	if w.reads++; w.reads%20 != 0 {
		return nil
	}
	return w.readLate(s)
}

func (w *watching) readLate(s *fsm.State) error {
	r := s.Watch(fsm.AllRights(), &musterv1.WatchRequest{From: w.lateFrom})
	if r.Compacted == 0 {
		if err := checkAscending(w.lateFrom, r, s); err != nil {
			return err
		}
		if len(r.Events) != len(w.since) {
			return fmt.Errorf("a watcher from number %d receives %d events of %d", w.lateFrom, len(r.Events), len(w.since))
		}
		for i, e := range r.Events {
			if e.Number != w.since[i].Number {
				return fmt.Errorf("a watcher from number %d receives event %d instead of %d", w.lateFrom, e.Number, w.since[i].Number)
			}
		}
	} else if len(w.since) == 0 || w.since[0].Number > r.Compacted {
		return fmt.Errorf("a watcher from number %d is told that events up to %d are gone, but has missed none", w.lateFrom, r.Compacted)
	}
	w.lateFrom, w.since = s.Number(), nil
	return nil
}

// checkAscending checks that an answer continues after a number, in order, up to the state's
// number.
func checkAscending(from uint64, r *musterv1.WatchResponse, s *fsm.State) error {
	last := from
	for _, e := range r.Events {
		if e.Number <= last || e.Number > s.Number() {
			return fmt.Errorf("event %d follows %d, and the number is %d", e.Number, last, s.Number())
		}
		last = e.Number
	}
	if r.Number != s.Number() {
		return fmt.Errorf("a watcher receives the events up to %d, but the number is %d", r.Number, s.Number())
	}
	return nil
}
