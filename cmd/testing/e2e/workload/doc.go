// Package workload uses a cluster as its users do while faults strike it, and checks the guarantees
// from the outside. It only knows what clients and programs have seen, so the simulation and the
// tests with real processes share it.
//
// The caller provides the cluster and the faults. It notes each fault as an Outage, and each
// program as a Run, in the Record. Actors make the requests, and each one checks its own subject.
package workload
