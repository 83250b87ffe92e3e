// Package shm finds the files that a run has left in /dev/shm, and removes them later.
//
// Those files outlast their run, and so its limit on memory. At the end of a run with such a limit,
// the keeper lists the files that the run has made (Watch). The agent removes them when the world
// has gone (Remove).
//
// A file is the run's if it belongs to its user, is newer than its start, and its control group
// pays for the memory. Owner and age alone would also take the files of that user's other jobs and
// logins. A file stays if there is any doubt.
//
//	search_linux.go  the walk through /dev/shm, and the list
//	charge_linux.go  whether a control group pays for a file
//	budget_linux.go  how long a search may take
//	remove_linux.go  the removal of the listed files
package shm
