// Package simulation runs the whole system under faults, in virtual time: the real servers, the
// real agents and the SDK. It replaces only the network, the disks and the processes of ranks.
// Package workload provides the users and most checks, and package ledger those of Raft.
//
// A seed gives a plan: the setup of a cluster, and a list of faults. Each plan runs in a process of
// its own, so a panic or a deadlock is a finding like any other, and nothing needs to be cleaned
// up. With the overlay of package replay, two runs of a plan are equal.
//
// Virtual time stands still while a goroutine waits for a mutex. So simulated hardware only makes
// calls wait whose callers hold none.
//
// A goroutine cannot be killed or paused. Instead, a process that is killed loses its connections,
// its disk and its keepers, and what it still does reaches nobody. A paused one waits in its calls
// to them, but its timers go on.
package simulation
