// Package scheduler decides which waiting world gets which hosts, and who must make room for it.
//
// The state machine keeps the pool safe, and has no preferences. The policy is here, so it can
// change without a new version of the rules. It only runs on the leader:
//
//	state ── changes ──> Pool ── Plan ──> Place, Preempt, Postpone ──> log ──> state
//
// A Pool is a copy of hosts, worlds and teams. A new leader builds it from the state, and then
// reads what each entry has changed. Plan is a function of that copy and the time, without a lock,
// a clock or randomness. A plan may be stale when it is applied. Then the state refuses it, and the
// next one starts from the changes.
//
// # One pass
//
// Plan visits the waiting worlds in the order of the queue (order.go). One with a claim waits for
// its victims (claim.go). Each other world does the first of these that it can (plan.go):
//
//  1. It starts, if its team's limits (team.go) and the hosts (fit.go) have room that is not
//     reserved. A preemptible world may also get a loan of reserved room (loan.go).
//  2. It keeps its hosts during a pause, and else releases them if it runs nothing.
//  3. It preempts others (candidates.go, preempt.go), or lets waiting worlds and jobs give way
//     (deadlock.go, deadlock_jobs.go). If it is too early or vain to preempt, it keeps the room
//     that it will soon have (prospect.go).
//  4. It gets a reservation, unless an earlier world has one on the same hosts (reserve.go).
//
// An elastic world starts with as many places as fit (elastic.go). Room that is left at the end of
// a pass is kept for those that run below their maximum (growth.go).
//
// # Gangs
//
// A gang is waiting worlds that get their hosts together or not at all. During a pass one world
// stands for all of them (gang.go), and takes the same four steps. Its layout has a part for each
// member (gang_fit.go). To find out whether the members fit is bin packing, so that search has a
// bound, and may miss a tight layout of a large gang (gang_divide.go).
//
// # Words
//
// A request is the places that a world wants. An offer is the room of one host for them, and a
// layout gives each place a host (layout.go). A domain is the hosts that share the labels of the
// setting topology down to some level (topology.go). A view is the room of each host under an
// assumption, such as that some worlds have ended.
//
// A reservation is room that later worlds may only use if they end in time. It lasts for one pass.
// A claim is room that no other world may use, and is part of the state.
//
// Candidates are the running worlds that may be preempted. A preemptor is a waiting world that
// seeks victims among them. A candidate is eligible if that preemptor may take it.
//
// # Cost
//
// A pass visits each host and each waiting world a few times. Worlds of one kind ask for the same,
// and room only shrinks during a pass. So once one of them has not fitted, the others need no
// search. Worlds that may preempt the same others share one view of the pool without those.
package scheduler
