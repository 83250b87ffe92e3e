package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system"
)

const (
	// proposalTimeout bounds the time to apply one batch of answers.
	proposalTimeout = 10 * time.Second
	// maxAnswers bounds the answers of one batch.
	maxAnswers = 256
	// waitingAnswers bounds those that wait before the reader blocks. Each host has such a queue
	// for as long as its session lasts.
	waitingAnswers = 64
	// maxAnswerBytes bounds one batch, so that it shares an entry with other commands.
	maxAnswerBytes = 64 << 10
	// answerPause is the time between attempts while the state refuses answers temporarily.
	answerPause = 250 * time.Millisecond
)

// answerOf returns the answer in a message, or nil.
func answerOf(m *musterv1.SessionRequest) *musterv1.Answer {
	switch body := m.Body.(type) {
	case *musterv1.SessionRequest_Confirm:
		return &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: body.Confirm}}
	case *musterv1.SessionRequest_StopResult:
		return &musterv1.Answer{Body: &musterv1.Answer_StopResult{StopResult: body.StopResult}}
	case *musterv1.SessionRequest_Started:
		return &musterv1.Answer{Body: &musterv1.Answer_Started{Started: body.Started}}
	case *musterv1.SessionRequest_Exited:
		return &musterv1.Answer{Body: &musterv1.Answer_Exited{Exited: body.Exited}}
	case *musterv1.SessionRequest_Progress:
		return &musterv1.Answer{Body: &musterv1.Answer_Progress{Progress: body.Progress}}
	case *musterv1.SessionRequest_Gpus:
		return &musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: body.Gpus}}
	}
	return nil
}

// answerer passes a stream's answers from its reader to the goroutine that applies them.
type answerer struct {
	broken  chan<- error // receives the error of that goroutine
	waiting chan *musterv1.Answer
}

// add queues an answer. It blocks while waitingAnswers answers wait. The goroutine starts with the
// first answer, because most of the many sessions never send one.
func (a *answerer) add(ctx context.Context, s *stream, answer *musterv1.Answer) error {
	if a.waiting == nil {
		a.waiting = make(chan *musterv1.Answer, waitingAnswers)
		go func() { a.broken <- s.answer(ctx, a.waiting) }()
	}
	select {
	case a.waiting <- answer:
		return nil
	case <-ctx.Done():
		return errEnded
	}
}

// answer applies answers in order until the stream ends or a batch may be lost.
func (s *stream) answer(ctx context.Context, answers <-chan *musterv1.Answer) error {
	b := &answerBatches{answers: answers}
	applied := uint64(0)
	for {
		batch, err := b.next(ctx)
		if err != nil {
			return err
		}
		out, err := s.propose(ctx, batch)
		if err != nil {
			return fmt.Errorf("answers: %w", err)
		}
		if refusal := out.GetRefusal(); refusal != nil { // final: a repetition would be refused, too
			s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Refused{Refused: refusal}})
		}
		if verdicts := out.GetVerdicts().GetVerdicts(); len(verdicts) > 0 {
			s.out.verdicts(verdicts)
		}
		applied += uint64(len(batch))
		s.out.ackAnswers(applied)
	}
}

// propose applies a batch. It retries while the state refuses answers temporarily.
func (s *stream) propose(ctx context.Context, batch []*musterv1.Answer) (*musterv1.Outcome, error) {
	for {
		out, err := s.proposeOnce(ctx, batch)
		reason := out.GetRefusal().GetReason()
		switch {
		case errors.Is(err, system.ErrFull), reason == musterv1.Reason_REASON_FULL, reason == musterv1.Reason_REASON_RESTORING:
		case reason == musterv1.Reason_REASON_DROPPED:
			return nil, fmt.Errorf("%s: %w", out.GetRefusal().GetMessage(), system.ErrNotApplied)
		default:
			return out, err
		}
		select {
		case <-time.After(answerPause):
		case <-ctx.Done():
			return nil, errEnded
		}
	}
}

func (s *stream) proposeOnce(ctx context.Context, batch []*musterv1.Answer) (*musterv1.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	return s.apply(ctx, &musterv1.Answers{Answers: batch})
}

// answerBatches splits waiting answers into batches.
type answerBatches struct {
	answers <-chan *musterv1.Answer
	first   *musterv1.Answer // of the next batch, if it did not fit in the last one
}

// next waits for an answer and returns it with all others that wait and fit. The error is
// errEnded.
func (b *answerBatches) next(ctx context.Context) ([]*musterv1.Answer, error) {
	if b.first == nil {
		select {
		case b.first = <-b.answers:
		case <-ctx.Done():
			return nil, errEnded
		}
	}
	batch, bytes := []*musterv1.Answer{b.first}, proto.Size(b.first)
	b.first = nil
	for len(batch) < maxAnswers {
		select {
		case a := <-b.answers:
			if bytes += proto.Size(a) + 4; bytes > maxAnswerBytes {
				b.first = a
				return batch, nil
			}
			batch = append(batch, a)
		default:
			return batch, nil
		}
	}
	return batch, nil
}
