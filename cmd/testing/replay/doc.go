// Package replay makes a run in virtual time a function of its seed.
//
// An overlay for "go test" edits Go's runtime: see edits.go and runtime.go.txt. Such a test binary
// starts one child process for each run, with Environment. In the child, Run has one synctest
// bubble. The seed then decides all that Go leaves to chance:
//
//   - which goroutine runs next, and at which lock or channel it yields;
//   - the cases of a select, and the order of timers that are due together;
//   - the order of maps, also of those whose keys are pointers;
//   - math/rand and crypto/rand.
//
// Nothing follows the real clock, so there is neither preemption nor garbage collection. Package os
// shows the bubble a fixed machine without files, except below FilesDir. So a run repeats unless
// its code makes system calls of its own, or prints an address. FailReads injects errors there.
//
// Each run needs a fresh process, because libraries initialize themselves at their first use. That
// takes locks, and each lock draws from the seed.
//
// Without the overlay everything still runs, on the real runtime.
package replay
