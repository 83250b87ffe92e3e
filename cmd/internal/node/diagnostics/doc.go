// Package diagnostics serves the Go profiles and the recent log of a server over HTTP. Package node
// decides who may read them.
//
// Both belong to the process, so nodes in one process share them, as those of `muster dev` do.
// A profile has stacks and counts, and never the content of memory. The command line is not served,
// since it may contain a webhook URL.
package diagnostics
