// Command demo shows Muster at work with real processes on this machine, and checks what it
// shows: three servers, two hosts, programs that succeed, fail and heal, a killed leader, a damaged
// log, and a state that is lost and restored. It leaves nothing behind.
//
// "make demo" builds the programs and runs it from the top of the tree. It touches only the
// processes that it starts, their ports and a temporary directory.
package main
