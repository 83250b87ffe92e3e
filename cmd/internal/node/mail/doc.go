// Package mail sends the mail of jobs through an SMTP relay, while its node leads.
//
// The state decides when a mail is due, and keeps it in the job's outbox (fsm/rules_log_mail.go).
// After the relay has accepted the message for a recipient, the leader records that in the log. So
// a new leader continues there. It may repeat the last message, which then has the same Message-ID.
//
// The sender has a goroutine of its own, and reads the state only briefly. So a dead relay delays
// nothing but mail.
//
//	sender.go    the order of the messages, their rate, and retries
//	progress.go  the recipients of a mail, and which of them are served
//	alarms.go    failures of the relay, and deferred addresses
//	message.go   the subject and the text
//	relay.go     the configuration, and one delivery over SMTP
package mail
