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
// directory of a copy until the copy is complete. Afterwards the agent touches nothing below
// files/, except to delete the whole tree. So a program cannot mislead the agent with a link.
//
// dirs.go chooses the directories, fetch.go fills the cache, and cleaner.go deletes.
package uploads
