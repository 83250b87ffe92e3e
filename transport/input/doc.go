// Package input reads the values that people give to both the command line and the Go SDK:
// addresses, booleans and paths. Package parse of the command builds on it.
//
// It imports only the standard library, since it is part of every client.
package input
