// Package bugreport has the command `muster debug`, which writes an archive for a bug report.
//
// The command matters most when the cluster is unwell. So it calls each server directly
// (server.go), and a failed request only leaves a note in the archive (report.go). The archive is
// meant for strangers, so the command never reads jobs, and redacts what it does read (redact.go).
package bugreport
