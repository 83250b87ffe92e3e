package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A job may ask for mail on some occasions. The state sends nothing. As with the receivers of
// events (rules_log_notify.go), it stores what is due, so that the next leader continues there:
//
//  1. An event shows an occasion (noteMailOccasion).
//  2. When the command is over, the occasion enters the outbox of the job (fileMail), and the
//     effects of the entry name that job.
//  3. The leader reads the outbox (NextMail). After each message it proposes Notified, which marks
//     that recipient as served (applyMailed). An item leaves with its last recipient.
//
// Mail is about a whole job, so the events of tasks and replicas count for their job. A job begins
// and hangs once. Its end, and each restart of the whole job, causes one mail, on the most specific
// occasion that it has asked for. An outbox has only the latest item of each occasion, so restarts
// that are faster than the relay share a mail.
//
// For example, a job mails ann and bob, and the relay defers bob. The job restarts twice. Ann gets
// two mails, since the second item is due for both again. Bob later gets only the second one.
//
// The outbox is part of the job's record, and is forgotten with it. That counts as a loss.
//
// Tests: rules_log_mail_test.go.

// Short names for the occasions.
const (
	mailOnBegin     = musterv1.Mail_OCCASION_BEGIN
	mailOnEnd       = musterv1.Mail_OCCASION_END
	mailOnFail      = musterv1.Mail_OCCASION_FAIL
	mailOnHang      = musterv1.Mail_OCCASION_HANG
	mailOnRequeue   = musterv1.Mail_OCCASION_REQUEUE
	mailOnTimeLimit = musterv1.Mail_OCCASION_TIME_LIMIT

	mailOccasions = int(mailOnTimeLimit)
)

const maxMailRecipients, maxRecipientBytes = 8, 254

// ValidateMail checks the form of a request for mail, which may be nil. It parses no address, since
// builds may parse differently. No character that it allows can end an address or a header.
func ValidateMail(m *musterv1.Mail) error {
	if m == nil {
		return nil
	}
	isUnknown := func(o musterv1.Mail_Occasion) bool { return o < mailOnBegin || int(o) > mailOccasions }
	if len(m.Occasions) == 0 || len(m.Occasions) > mailOccasions || slices.ContainsFunc(m.Occasions, isUnknown) {
		return fmt.Errorf("give 1 to %d occasions that exist", mailOccasions)
	}
	if len(m.To) > maxMailRecipients {
		return fmt.Errorf("%d addresses: give at most %d", len(m.To), maxMailRecipients)
	}
	isForbidden := func(r rune) bool {
		isLetter := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z')
		isDigit := '0' <= r && r <= '9'
		return !isLetter && !isDigit && !strings.ContainsRune("@.-_+'=", r) // a relay may route by % and !
	}
	for _, to := range m.To {
		name, domain, hasDomain := strings.Cut(to, "@")
		hasParts := name != "" && !strings.Contains(domain, "@") && hasDomain == (domain != "")
		if !hasParts || len(to) > maxRecipientBytes || strings.ContainsFunc(to, isForbidden) {
			return fmt.Errorf("%+.80q is not a mail address: give one such as ann@example.org", to)
		}
	}
	return nil
}

// checkMailOfRoles refuses roles that ask for different mail.
func checkMailOfRoles(spec *musterv1.JobSpec) *musterv1.Refusal {
	var first *musterv1.Mail
	for i, role := range spec.Roles {
		mail := role.GetWorld().GetMail()
		first = cmp.Or(first, mail)
		if mail != nil && !proto.Equal(mail, first) {
			return invalidJob(roleField(i, "world.mail"),
				"role %s asks for other mail than an earlier role, but mail is about the whole job: give it once, above the roles", role.Name)
		}
	}
	return nil
}

// mailOfJob returns the mail that j has asked for; nil if it has not.
func (j *job) mailOfJob() *musterv1.Mail {
	for _, role := range j.rec.Spec.Roles {
		if role.World.Mail != nil {
			return role.World.Mail
		}
	}
	return nil
}

// pendingOccasion is an occasion of the present command that is not in its outbox yet.
type pendingOccasion struct {
	generation uint64 // of the job, or of a world outside of any job
	item       *musterv1.Outbox_Item
}

// noteMailOccasion notes the occasion of an event. The rule that emits the event may be in the
// middle of a change of the record, so the outbox is written later.
func (s *State) noteMailOccasion(e *musterv1.Event) {
	occasion := s.occasionOf(e)
	if occasion == musterv1.Mail_OCCASION_UNSPECIFIED || !s.follows(jobsSendMail) {
		return
	}
	generation := e.Generation
	if occasion == mailOnHang && !s.byGeneration[generation].isFoundHung() {
		return // the event only warns that a hang would go unnoticed
	}
	if w := s.byGeneration[generation]; w != nil && w.rec.Replica != nil {
		if occasion == mailOnEnd {
			return
		}
		generation = w.rec.Replica.Generation
	}
	wanted := s.byGeneration[generation].mailOfWorld()
	if j := s.jobs.byGeneration[generation]; j != nil {
		isOfOneTask := j.isArray() && occasion == mailOnRequeue
		if !isOfOneTask {
			wanted = j.mailOfJob()
		}
	}
	if wanted != nil {
		isAtLimit := e.Restart.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT
		item := &musterv1.Outbox_Item{Occasion: occasion, Number: e.Number, RequeuedAtLimit: isAtLimit}
		s.entry.occasions = append(s.entry.occasions, pendingOccasion{generation, item})
	}
}

// isFoundHung reports whether w, which may be nil, has an announced hang.
func (w *world) isFoundHung() bool {
	return w != nil && (w.rec.Stalled.GetNamed() || w.rec.Stalled.GetVerdict() != nil)
}

// mailOfWorld returns the mail that w has asked for. w may be nil.
func (w *world) mailOfWorld() *musterv1.Mail {
	if w == nil {
		return nil
	}
	return w.rec.Spec.GetMail()
}

// occasionOf returns the occasion that an event shows. Each kind of end is mailOnEnd here.
func (s *State) occasionOf(e *musterv1.Event) musterv1.Mail_Occasion {
	isOfStatus := e.Kind == musterv1.Event_KIND_WORLD_STATUS || e.Kind == musterv1.Event_KIND_JOB
	switch {
	case e.Kind == musterv1.Event_KIND_ASSIGNED, isOfStatus && e.Status == musterv1.Status_STATUS_LIVE:
		return mailOnBegin
	case e.Kind == musterv1.Event_KIND_STALLED:
		return mailOnHang
	case e.Restart.GetScope() == scopeJob:
		return mailOnRequeue
	case isOfStatus && e.Status == musterv1.Status_STATUS_RESTARTING && !s.follows(restartsSayTheirCause):
		return mailOnRequeue
	case isOfStatus && isFinal(e.Status):
		return mailOnEnd
	}
	return musterv1.Mail_OCCASION_UNSPECIFIED
}

// fileMail moves the occasions of the present command into their outboxes.
func (s *State) fileMail() {
	for _, o := range s.entry.occasions {
		sender, ok := s.mailSender(o.generation)
		if !ok {
			continue // its record was dropped at once
		}
		if next := s.outboxWith(sender, o.item); !proto.Equal(next, sender.outbox) {
			s.putOutbox(o.generation, next)
			s.entry.effects.Mail = append(s.entry.effects.Mail, o.generation)
		}
	}
	s.entry.occasions = nil
}

// mailSender has what the rules on mail need of a job, or of a world outside of any job.
type mailSender struct {
	name   string
	wanted *musterv1.Mail
	outbox *musterv1.Outbox
	status musterv1.Status
	cause  *musterv1.Cause
}

func (s *State) mailSender(generation uint64) (_ mailSender, ok bool) {
	if j := s.jobs.byGeneration[generation]; j != nil {
		sender := mailSender{name: j.name(), wanted: j.mailOfJob(), outbox: j.rec.Outbox, status: j.rec.Condition.Status}
		if sender.status == musterv1.Status_STATUS_FAILED { // any other job has survived its first cause
			sender.cause = j.rec.FirstCause
		}
		return sender, true
	}
	rec := s.worldRecord(generation)
	return mailSender{rec.GetWorld(), rec.GetSpec().GetMail(), rec.GetOutbox(), rec.GetCondition().GetStatus(), rec.GetFirstCause()}, rec != nil
}

// outboxWith returns the outbox of m after an occasion.
func (s *State) outboxWith(m mailSender, item *musterv1.Outbox_Item) *musterv1.Outbox {
	next := &musterv1.Outbox{}
	proto.Merge(next, m.outbox)
	candidates := []musterv1.Mail_Occasion{item.Occasion}
	switch item.Occasion {
	case mailOnBegin:
		if next.HasBegun {
			return next
		}
		next.HasBegun = true
	case mailOnHang:
		if next.HasHung {
			return next
		}
		next.HasHung = true
	case mailOnRequeue:
		if item.RequeuedAtLimit {
			candidates = []musterv1.Mail_Occasion{mailOnTimeLimit, mailOnRequeue}
		}
	case mailOnEnd:
		candidates = m.occasionsOfEnd()
	}
	i := slices.IndexFunc(candidates, func(o musterv1.Mail_Occasion) bool { return slices.Contains(m.wanted.GetOccasions(), o) })
	if i < 0 {
		return next
	}
	filed := proto.CloneOf(item)
	filed.Occasion = candidates[i]
	hasSameOccasion := func(due *musterv1.Outbox_Item) bool { return due.Occasion == filed.Occasion }
	if s.follows(outboxesTrackRecipients) { // some recipients may have got the earlier item
		next.Items = slices.DeleteFunc(next.Items, hasSameOccasion)
	}
	if !slices.ContainsFunc(next.Items, hasSameOccasion) {
		next.Items = append(next.Items, filed)
	}
	return next
}

// occasionsOfEnd returns the occasions that the end of a job matches, the most specific first.
func (m mailSender) occasionsOfEnd() []musterv1.Mail_Occasion {
	hasFailed := m.status == musterv1.Status_STATUS_FAILED
	hasLostHost := m.status == musterv1.Status_STATUS_STOPPED && whoseFault(m.cause) == theMachine
	switch {
	case hasFailed && whoseFault(m.cause) == theTimeLimit:
		return []musterv1.Mail_Occasion{mailOnTimeLimit, mailOnFail, mailOnEnd}
	case hasFailed, hasLostHost:
		return []musterv1.Mail_Occasion{mailOnFail, mailOnEnd}
	}
	return []musterv1.Mail_Occasion{mailOnEnd}
}

// putOutbox stores the outbox of a job or world that has a record.
func (s *State) putOutbox(generation uint64, outbox *musterv1.Outbox) {
	if j := s.jobs.byGeneration[generation]; j != nil {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Outbox = outbox })
		return
	}
	s.updateWorldRecord(generation, func(rec *musterv1.WorldRecord) { rec.Outbox = outbox })
}

// allRecipients returns the value of Outbox.Item.served for a mail that is complete. A mail without
// addresses has one recipient, the owner of its job.
func allRecipients(m *musterv1.Mail) uint32 { return 1<<max(1, len(m.GetTo())) - 1 }

// applyMailed records that the relay has accepted a mail for some or all of its recipients, or that
// the leader has given them up.
func (s *State) applyMailed(n *musterv1.Notified) *musterv1.Outcome {
	sender, _ := s.mailSender(n.Generation)
	i := slices.IndexFunc(sender.outbox.GetItems(), func(item *musterv1.Outbox_Item) bool { return item.Number == n.Position })
	if i < 0 {
		return &musterv1.Outcome{} // a retry, or the item was replaced or forgotten meanwhile
	}
	next := proto.CloneOf(sender.outbox)
	item, all := next.Items[i], allRecipients(sender.wanted)
	served := all
	if n.Served != 0 && s.follows(outboxesTrackRecipients) {
		served = item.Served | (n.Served & all)
	}
	switch served {
	case all:
		next.Items = slices.Delete(next.Items, i, i+1)
	case item.Served:
		return &musterv1.Outcome{} // a retry
	default:
		item.Served = served
	}
	s.putOutbox(n.Generation, next)
	s.countLostMail(sender.name, min(n.Lost, 1), n.Cause)
	return &musterv1.Outcome{}
}

// noteLostMail counts the mail in an outbox that is dropped.
func (s *State) noteLostMail(name string, dropped *musterv1.Outbox) {
	s.countLostMail(name, uint64(len(dropped.GetItems())), "it was forgotten or ran again before its mail was sent")
}

// countLostMail records that mails about a job will never arrive, for the leader's alarm.
func (s *State) countLostMail(job string, mails uint64, cause string) {
	if !s.follows(lostMailHasOwnCount) {
		s.noteLostEvents(job, mails, cause)
		return
	}
	s.core.MailLoss = s.addLoss(s.core.MailLoss, job, mails, cause)
}

// fitsOutbox reports whether a stored outbox, which may be nil, is within its bounds.
func fitsOutbox(o *musterv1.Outbox) bool {
	hasUnknownRecipient := func(item *musterv1.Outbox_Item) bool { return item.Served >= 1<<maxMailRecipients }
	return len(o.GetItems()) <= mailOccasions && !slices.ContainsFunc(o.GetItems(), hasUnknownRecipient) && fits(o, 0)
}
