// Package mail sends the mail of jobs through an SMTP relay, while its node leads.
//
// The state decides when a mail is due, and keeps it in the job's outbox (fsm/rules_mail.go). After
// the relay has accepted a mail, the leader records that in the log, as it does for a webhook. So a
// new leader continues there. It may repeat the last mail, which then has the same Message-ID.
//
// The sender has a goroutine of its own, and reads the state only briefly. So a dead relay delays
// nothing but mail.
//
//	sender.go   the order of the mails, their rate, and retries
//	message.go  the subject and the text
//	relay.go    the configuration, and one delivery over SMTP
package mail
