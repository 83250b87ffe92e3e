package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A receiver that refuses the content of a post gets it in halves, until one event is left. It gets
// that one as an outline, so it still learns that a world has failed. Only if it refuses the
// outline too, the event is skipped.
//
// Some answers leave open whether the content is the cause: a filter answers 403, and so does a
// receiver whose credentials are being replaced. A handler that one text crashes answers 500, and
// so does one whose database is down. If such answers last, the receiver gets halves and an outline
// as well, but no event is skipped.

const (
	// enoughDoubts is how many ambiguous answers make the content suspect. In a row, they take about
	// ten seconds. An accepted post cancels two, so a receiver that fails at random keeps its texts.
	enoughDoubts = 6
	// backlogLifetime is how long the events of a forgotten world wait for their receiver. The URL of
	// such a world cannot be corrected, so its alarm would never end.
	backlogLifetime = 24 * time.Hour
)

// errRefused reports that a post was refused for good. The next one has another content, so it
// needs no long pause.
var errRefused = errors.New("the content was refused")

// cursor is what the leader remembers of a source from one post to the next.
type cursor struct {
	limit   int    // most events in a post; 0 = as many as the notice has
	repeat  int    // events in the post that has failed; a retry keeps its content and its id
	shorten uint64 // position of the event that was refused alone
	doubts  int    // see enoughDoubts
}

// deliver posts the first events of a notice, and records the result. It cuts the notice to them.
func (n *Notifier) deliver(ctx context.Context, next *fsm.Notice, at *cursor) error {
	next.Cut(cmp.Or(at.repeat, at.limit, len(next.Events)))
	at.repeat = len(next.Events)
	shortened := len(next.Events) == 1 && next.Position == at.shorten
	err := n.poster.post(ctx, next, shortened)
	if err == nil {
		n.counts.Events.Add(uint64(len(next.Events)))
		return n.confirm(ctx, next, at, accepted(next, shortened))
	}
	n.counts.Failures.Add(1)
	final, ambiguous := answerOf(err).final(), isAmbiguous(err)
	if ambiguous {
		at.doubts = min(at.doubts+1, enoughDoubts)
	}
	suspect := final || ambiguous && at.doubts == enoughDoubts
	switch {
	case suspect && len(next.Events) > 1:
		at.limit, at.repeat = len(next.Events)/2, 0
		return errRefused
	case suspect && !shortened:
		at.shorten = next.Position
		return errRefused
	case final:
		return n.skip(ctx, next, at, 0, err.Error())
	case next.ForgottenMs != 0 && time.Since(time.UnixMilli(next.ForgottenMs)) > backlogLifetime:
		return n.skip(ctx, next, at, next.Later, "the world was forgotten a day ago, and its receiver still fails")
	case ambiguous:
		at.shorten = 0 // the outline fails too, so the text is not the cause
	}
	return err
}

// accepted returns the record of a post that the receiver has accepted.
func accepted(next *fsm.Notice, shortened bool) *musterv1.Notified {
	done := &musterv1.Notified{Generation: next.Generation, Position: next.Position, Lost: next.Dropped}
	if shortened {
		done.Lost, done.Cause = done.Lost+1, "the receiver refused an event, and got it without its text"
	} else if done.Lost > 0 {
		done.Cause = "they were dropped before the receiver took them; see the settings events and world-events"
	}
	return done
}

// skip gives up the events of a notice, and some later ones. It returns errRefused if that is
// recorded.
func (n *Notifier) skip(ctx context.Context, next *fsm.Notice, at *cursor, later int, cause string) error {
	return cmp.Or(n.confirm(ctx, next, at, &musterv1.Notified{
		Generation: next.Generation, Position: next.Position + uint64(later),
		Skipped: true, Lost: next.Dropped + uint64(len(next.Events)+later), Cause: cause,
	}), errRefused)
}

// confirm records that the events of a notice need no further post.
func (n *Notifier) confirm(ctx context.Context, next *fsm.Notice, at *cursor, done *musterv1.Notified) error {
	if err := n.source.Confirm(ctx, done); err != nil {
		return fmt.Errorf("the result of a post could not be recorded: %w", err)
	}
	if done.Lost > 0 {
		n.log.Warn("a receiver has missed events", "world", next.World, "events", done.Lost,
			"number", next.Events[0].Number, "cause", done.Cause)
	}
	at.repeat, at.doubts = 0, max(0, at.doubts-2)
	if at.limit *= 2; at.limit > len(next.Events)+next.Later {
		at.limit = 0
	}
	return nil
}
