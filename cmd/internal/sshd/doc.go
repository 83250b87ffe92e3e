// Package sshd is the SSH server at the far end of `ssh JOB.muster` and `muster forward`.
//
// An agent runs it like any command of `muster exec`: beside a rank, with the user, the directory,
// the variables and the limits of that rank. So it has exactly the rank's privileges, and never
// changes its user. It serves one connection, on its standard input and output. The cluster has
// authenticated both ends of that, so the server has no lasting key and asks for none.
//
// It serves commands, terminals, SFTP, and connections to its own machine. It never listens.
package sshd
