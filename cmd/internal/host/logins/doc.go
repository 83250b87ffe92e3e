// Package logins vouches for the Unix users of this machine. It serves the socket that package
// transport/loginsocket describes, and asks the leader for a token in each caller's name.
//
//	service.go  asks the cluster whether this agent may vouch, and serves while it may
//	socket.go   takes the socket, for which several agents of one machine may compete
//	callers.go  identifies callers, and keeps them from delaying each other
//
// It uses the agent's client but not its membership, so a login node runs nothing else.
package logins
