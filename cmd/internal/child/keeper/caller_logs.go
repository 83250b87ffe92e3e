package keeper

import (
	"io"
	"os"

	"muster/cmd/internal/child/keeper/output"
)

// Package output defines and describes the format of logs. These are the parts that callers need.

// Parts of a log.
const (
	NotePrefix = output.NotePrefix
	GapNote    = output.GapNote
	GapMode    = output.GapMode
	MarkBytes  = output.MarkBytes
	Redacted   = output.Redacted
)

// OpenLog opens a log that rotates at limit bytes, and records no timestamps.
func OpenLog(path string, limit int64) (io.WriteCloser, error) { return output.OpenLog(path, limit) }

// RotatedLog is where a log goes when it is full.
func RotatedLog(path string) string { return output.RotatedLog(path) }

// FirstLog is where the beginning of a log stays after a second rotation.
func FirstLog(path string) string { return output.FirstLog(path) }

// TimesOf returns the name of the file with the timestamps of a log.
func TimesOf(log string) string { return output.TimesOf(log) }

// IsWritten reports whether a keeper has a log open.
func IsWritten(log *os.File) bool { return output.IsWritten(log) }

// MissingGapNote returns the text that must be appended to a log so that it ends with GapNote.
func MissingGapNote(log io.ReaderAt, size int64) string { return output.MissingGapNote(log, size) }

// Redactor replaces secrets in a stream.
type Redactor = output.Redactor

// NewRedactor returns a Redactor for the result of SecretLines.
func NewRedactor(to io.Writer, secrets []string) *Redactor { return output.NewRedactor(to, secrets) }

// SecretLines returns the texts to redact for the values of secret variables, the longest first.
func SecretLines(values []string) []string { return output.SecretLines(values) }
