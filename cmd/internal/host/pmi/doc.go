// Package pmi is a host's part in the exchange of keys with which MPI programs start.
//
// The agent collects the keys of its ranks from their keepers, sends them to the leader, and serves
// those of complete rounds. It keeps them after its ranks have ended: a leader may die after it has
// released only this host, and the next one needs these keys for the others.
package pmi
