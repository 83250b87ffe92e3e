// Package logs stores, reads and deletes the output of ranks. Their keepers write it.
//
// Store names the files. Tracker is the agent's only reader: it sends the end of each run to the
// servers, and answers their queries. Copy reads without an agent. Cleaner deletes old logs,
// and lists those of worlds that the servers have forgotten.
// Tracker also keeps the series of each run beside its log (series.go).
//
// The lock order is Cleaner.indexing or Tracker.sending, then Tracker.renaming, then Tracker.mu.
package logs
