// Package rpcstatus converts between the Reasons of the API and gRPC's status codes.
//
// A server turns a Refusal into a status error with Error or New, and a client gets the same
// Refusal back with Refusal. It is the detail of the status, so clients never depend on the text of
// a message.
//
// The package also has the keys of metadata, and the pace of a session, on which both sides agree.
//
// Definite and OutcomeUnknown report whether a failed call may have been applied. All functions are
// safe for concurrent use.
package rpcstatus
