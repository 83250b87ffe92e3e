// Package terminal shows the output of ranks, each line tagged with its rank.
//
//	console.go  interleaves lines, progress bars and questions of many ranks
//	output.go   connects the ranks of `muster run` to a Console, by pipes
//	pty.go      gives rank 0 a terminal instead
//	guard.go    removes dangerous control sequences from the logs of other people
//
// It touches the files of this process, and calls no server. It imports none of cli, launch and
// node.
package terminal
