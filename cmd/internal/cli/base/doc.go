// Package base has what every command needs: the global flags and the connection that they describe
// (Globals), the exit codes, and the checks and help texts that several packages of commands share.
// It has no command itself. pass.go chooses the credential of a command that runs inside a job.
package base
