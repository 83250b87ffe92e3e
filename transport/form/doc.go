// Package form checks the form of what clients send: requests of calls and messages of sessions. It
// looks at one message by itself and at limits that never change; rules that depend on the state
// are the state machine's. An error is a REASON_INVALID that names the field.
//
// BatchAdvice rewords such errors, and other advice, for the owner of a batch job.
package form
