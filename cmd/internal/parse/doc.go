// Package parse reads what people type: names, labels, ranges, durations, addresses, settings and
// files of options. Wrong input becomes a UsageError, or a plain error to which the caller adds
// the flag or the file. Either says what to give instead.
//
// It may use the names and limits of the state machine, and calls no server. It imports none of
// cli, launch and node.
package parse
