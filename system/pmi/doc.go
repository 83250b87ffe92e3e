// Package pmi completes the barriers of MPI programs, and relays their keys between hosts.
//
// A Table belongs to one leadership term, and nothing of it is in the log. Hosts send all their
// keys again in each session, so a new leader completes the same rounds with the same keys. It does
// not matter which hosts the earlier leader had released. pmi.proto describes the messages.
//
// A host writes only for runs that the state has given it. The keys of an attempt are dropped when
// that is over. A round that can never be complete fails the ranks that wait for it: see watch.go.
package pmi
