// Package sshd is the SSH server at the far end of `ssh JOB.muster` and `muster forward`.
//
// An agent runs it like any command of `muster exec`: beside a rank, with the user, the directory,
// the variables and the limits of that rank. So it has exactly the rank's privileges, and never
// changes its user. It serves one connection, on its standard input and output. The cluster has
// authenticated both ends of that, so the server has no lasting key and accepts any credential.
//
// These files run in the server:
//
//	server.go    the handshake, and the bound on channels
//	session.go   commands and shells; terminal.go has their terminals
//	sftp*.go     files
//	connect.go   connections to the rank's machine: -L, -D and `muster forward`
//	listen.go    connections from that machine: -R and -A
//	guard.go     keeps those connections from the jobs of other people; the agent uses its messages
//	sockets.go   the kernel's table of TCP sockets, which the agent also reads
//	conn.go      a connection made of two pipes
//
// On the user's machine, `muster forward` calls Conn and Forward. `muster ssh-proxy` runs
// refusal.go, the response to a client for which no server could be started.
package sshd
