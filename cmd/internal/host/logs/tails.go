package logs

import (
	"context"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
	"muster/transport/client"
)

// A tail is the output of a run that the servers lack, or its last bounds.MaxTail bytes. A tail
// counts as sent only when the servers have confirmed its batch, so a failed call is repeated.

// SendTails sends the new output of all runs, and forgets those that have ended.
func (k *Tracker) SendTails(ctx context.Context, m *client.Member) error {
	k.sending.Lock()
	defer k.sending.Unlock()
	for rest := k.allTracked(); len(rest) > 0; {
		var batch tailBatch
		for len(rest) > 0 && batch.bytes < bounds.MaxTail/2 {
			k.addTail(&batch, rest[0])
			rest = rest[1:]
		}
		if len(batch.tails) > 0 {
			if err := m.SendTails(ctx, batch.tails); err != nil {
				return err
			}
		}
		for _, confirm := range batch.confirmations {
			confirm()
		}
	}
	return nil
}

// tailBatch is the output that goes to the servers in one call.
type tailBatch struct {
	tails         []*musterv1.Excerpt
	bytes         int      // of the encoded tails
	confirmations []func() // to call once the servers have the tails
}

func (b *tailBatch) add(tail *musterv1.Excerpt) {
	b.tails = append(b.tails, tail)
	b.bytes += proto.Size(tail)
}

// addTail adds the new output of a run to a batch. k.sending must be held.
func (k *Tracker) addTail(batch *tailBatch, t *tracked) {
	ended := t.ended.Load()
	var logStat unix.Stat_t
	if !ended && !t.hasChanged(&logStat) {
		t.announceSeries(batch) // the servers must also learn of a run without output
		return
	}
	tail := k.tailOf(t, bounds.MaxTail)
	if tail != nil {
		batch.add(tail)
	}
	batch.confirmations = append(batch.confirmations, func() {
		t.sent.Store(max(t.sent.Load(), tail.GetSize()))
		t.seen = logStat
		if ended {
			k.Untrack(t.run.Order)
		}
	})
}

// tailOf returns the last maxBytes of a run's unsent output; nil if there is none to read.
func (k *Tracker) tailOf(t *tracked, maxBytes int64) *musterv1.Excerpt {
	l, err := k.openLog(t.run)
	if err != nil {
		return nil
	}
	defer l.close()
	sent := t.sent.Load()
	if l.size() <= sent {
		return nil
	}
	tail, err := l.readMarked(max(sent, l.size()-maxBytes), l.size())
	if err != nil {
		return nil
	}
	tail.Run = proto.CloneOf(t.run)
	_, tail.Run.BeganUnixMs = l[0].mark(0) // the time of the oldest output that is kept
	return tail
}
