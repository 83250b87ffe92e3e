// Package pmi is a host's part in the exchange of keys with which MPI programs start.
//
// The agent collects the keys of its ranks from their keepers, sends them to the leader, and serves
// the keys of complete rounds. It keeps the keys after its ranks have ended: a leader may die after
// it has answered only this host, and the next leader needs them for the other hosts.
package pmi
