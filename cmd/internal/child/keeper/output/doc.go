// Package output writes the output of a program to its log, and to a file that the user has named.
// It also defines the format of logs for their readers.
//
// A keeper has one Writer for each program. That replaces secrets, and passes the rest to both
// files. The log belongs to the agent, which reads it for `muster logs`. The LogFile is a copy, and
// is written with the rights of the user. No error of either file ends the program.
//
//	writer.go    the Writer
//	streams.go   a program whose standard error has a file of its own
//	redact.go    the replacement of secrets
//	log.go       the log: its rotation, and its repair after others have deleted or truncated it
//	gap.go       the output that a full disk refuses
//	times.go     the marks, which record when each part of a log was written
//	log_file.go  the copy, whose file system may be slow or hang
//	ending.go    the last line of the copy, which says why Muster has ended the program
//
// The package is part of each keeper, so it imports only the standard library, x/sys and userpath.
package output
