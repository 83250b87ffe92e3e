// Package uploads fetches the directories that were submitted with jobs, and keeps their copies.
//
// A world with an upload gets one copy of it on each of its hosts:
//
//	archives/HASH                    the cache, which only the agent can enter
//	WORLD.GENERATION.ID/files/       the copy, which belongs to the user of the programs
//	WORLD.GENERATION.ID/copy.json    a copyNote; a copy without one is incomplete
//
// Later attempts find the copy as the earlier ones have left it. Only the agent can enter the
// directory of a copy until that is complete. After that it touches nothing below files/, except to
// delete all of it. So no link of a program can mislead it.
//
// dirs.go chooses the directories, fetch.go fills the cache, and cleaner.go deletes.
package uploads
