// Package uploads fetches the directories that were submitted with jobs, and keeps their copies.
//
// A world with an upload gets one copy of it on each of its hosts:
//
//	path                             content
//	archives/HASH                    the cache, which only the agent can enter
//	WORLD.GENERATION.ID/files/       the copy, which belongs to the user of the programs
//	WORLD.GENERATION.ID/copy.json    a copyNote; a copy without one is incomplete
//
// Later attempts find the copy as the earlier ones have left it. Only the agent can enter the
// directory of a copy until the copy is complete. Afterwards the agent only compares times and
// deletes below files/, and follows no link. So a program cannot mislead the agent with one.
//
// dirs.go chooses the directories, fetch.go fills the cache, cleaner.go deletes, and results.go
// spares what programs have written.
package uploads
