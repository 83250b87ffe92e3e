package fsm

import musterv1 "muster/proto/muster/v1"

// This file has what the leader reads to send the mail of jobs. See rules_log_mail.go.

// DueMail is the next mail about a job.
type DueMail struct {
	// Item is confirmed with musterv1.Notified.
	Item *musterv1.Outbox_Item
	// Items has Item and all later mails. Each recipient gets them in this order, at its own pace.
	Items []*musterv1.Outbox_Item
	// TracksRecipients reports whether the rules in force accept Notified.served.
	TracksRecipients bool
	// To has the names and addresses in the spec. If it is empty, the owner of the job is meant.
	To []string
	// UnixUser is the Unix user of that owner, and may be empty.
	UnixUser string
	// Job describes the job at present, and not at the time of the occasion. Nothing is concealed.
	Job *musterv1.JobSummary
}

// NextMail returns the oldest mail in the outbox of the job with a generation; nil if it has none.
func (s *State) NextMail(generation uint64) *DueMail {
	sender, _ := s.mailSender(generation)
	if len(sender.outbox.GetItems()) == 0 {
		return nil
	}
	due := &DueMail{
		Item: sender.outbox.Items[0], Items: sender.outbox.Items,
		To: sender.wanted.GetTo(), TracksRecipients: s.follows(outboxesTrackRecipients),
	}
	if j := s.jobs.byGeneration[generation]; j != nil {
		due.UnixUser, due.Job = j.rec.UnixUser, s.summarizeJob(j)
		return due
	}
	rec := s.worldRecord(generation)
	due.UnixUser, due.Job = rec.UnixUser, s.summarizeWorld(rec)
	return due
}

// Unmailed returns the generations for which NextMail returns a mail, in no particular order.
func (s *State) Unmailed() (generations []uint64) {
	add := func(generation uint64, outbox *musterv1.Outbox) {
		if len(outbox.GetItems()) > 0 {
			generations = append(generations, generation)
		}
	}
	for _, w := range unsorted(nil, s.worlds) {
		add(w.rec.Generation, w.rec.Outbox)
	}
	for _, rec := range s.ended {
		add(rec.Generation, rec.Outbox)
	}
	for _, j := range s.jobs.byName.Values() {
		add(j.rec.Generation, j.rec.Outbox)
	}
	return generations
}

// MailLoss returns the latest loss of mail, or nil. The caller must not change it.
func (s *State) MailLoss() *musterv1.NotifyLoss { return s.core.MailLoss }

// SendsMail reports whether the rules in force let jobs ask for mail.
func (s *State) SendsMail() bool { return s.follows(jobsSendMail) }
