// Package terminal shows the output of ranks, each line tagged with its rank.
//
//	FILE        PURPOSE
//	console.go  interleaves lines, progress bars and questions of many ranks
//	redraw.go   keeps partial lines below the complete ones on a terminal
//	output.go   connects the ranks of `muster run` to a Console, by pipes
//	last.go     keeps the end of a rank's output
//	pty.go      gives rank 0 a terminal instead
//	window.go   sets the raw mode of a terminal, and follows its size
//	guard.go    removes dangerous control sequences from the logs of other people
//
// It touches the files of this process, and calls no server. It imports none of cli, launch and
// node.
package terminal
