package mail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
)

// A mail has one message for each recipient, and each message takes two steps: send hands it to the
// relay, and record writes that to the log. The sender remembers the first step, so a failure of
// the second repeats no message.

// maxUnanswered limits the tries of a message that may have arrived each time.
const maxUnanswered = 3

// recipient is one address of a mail.
type recipient struct {
	// address is empty for the entries that this server may not send to, and refusal says why.
	address string
	refusal error
	// bits has the entries of Mail.to that mean the address, as in Outbox.Item.served.
	bits uint32
}

// recipientsOf returns the recipients of a job's mail, each once.
func recipientsOf(mail *fsm.DueMail, domains []string) (recipients []recipient) {
	by := form.Submitter{Owner: mail.Job.Owner, UnixUser: mail.UnixUser, Claimed: mail.Job.Submitter}
	for i := range max(1, len(mail.To)) {
		entry := mail.To[i:min(i+1, len(mail.To))] // empty for the job's owner
		to := recipient{bits: 1 << i}
		addresses, err := form.MailAddresses(entry, by, domains) // the domains may have changed
		if err != nil {
			to.refusal = err
		} else {
			to.address = addresses[0]
		}
		same := slices.IndexFunc(recipients, func(r recipient) bool { return r.address == to.address })
		if same >= 0 {
			recipients[same].bits |= to.bits
		} else {
			recipients = append(recipients, to)
		}
	}
	return recipients
}

// progress is what the sender knows about a mail beyond the state.
type progress struct {
	// sent has the bits of the recipients that are past the first step.
	sent       uint32
	unanswered map[string]int // tries, by address
	// refusal is why a recipient was given up, until the log has it.
	refusal error
}

// nextItem returns the oldest mail of a job that is due for an address; nil if none is. due may be
// nil.
func (s *Sender) nextItem(due *fsm.DueMail, address string) (*musterv1.Outbox_Item, recipient) {
	if due == nil {
		return nil, recipient{}
	}
	for _, to := range recipientsOf(due, s.cfg.Domains) {
		for _, item := range due.Items {
			if to.address == address && to.bits&^item.Served != 0 {
				return item, to
			}
		}
	}
	return nil, recipient{}
}

// send hands a message to the relay, unless that was done. A message that is given up is no error.
func (s *Sender) send(ctx context.Context, r route, to recipient, f *facts) error {
	p := s.progress[f.item.Number]
	if p == nil {
		p = &progress{unanswered: map[string]int{}}
		s.progress[f.item.Number] = p
	}
	if to.bits&^p.sent == 0 {
		return nil
	}
	refusal := to.refusal
	if refusal == nil {
		err := s.deliver(ctx, to.address, f.compose(s.source.Advise, time.Now()))
		if errors.Is(err, errUnanswered) {
			p.unanswered[to.address]++
		}
		if errors.Is(err, errRefused) || p.unanswered[to.address] == maxUnanswered {
			refusal, err = err, nil
		}
		if ctx.Err() == nil {
			s.troubles.note(r, err)
		}
		if err != nil {
			return err
		}
		s.refilled[r.owner] = latest(s.refilled[r.owner], time.Now()).Add(s.timePerMessage())
	}
	if refusal != nil {
		p.refusal = refusal
		s.log.Warn("a mail is given up", "job", f.Job.Job, "cause", render.OneLine(refusal.Error()))
	}
	p.sent |= to.bits
	return nil
}

// record writes to the log which recipients of a mail are served.
func (s *Sender) record(ctx context.Context, to recipient, f *facts) error {
	p := s.progress[f.item.Number]
	served := f.item.Served | p.sent
	isComplete := served == 1<<max(1, len(f.To))-1
	done := &musterv1.Notified{Mail: true, Generation: f.Job.Generation, Position: f.item.Number}
	if !isComplete {
		done.Served = served
	}
	if p.refusal != nil {
		done.Lost, done.Cause = 1, fmt.Sprintf("%.200s", render.OneLine(p.refusal.Error()))
	}
	if err := s.source.Confirm(ctx, done); err != nil {
		return err
	}
	delete(s.progress, f.item.Number)
	return nil
}
