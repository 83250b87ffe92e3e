// Package scheduler decides which waiting world gets which hosts, and who must make room for it.
//
// The state machine keeps the pool safe, and has no preferences. The policy is here, so it can
// change without a new version of the rules. The scheduler only runs on the leader:
//
//	state ── changes ──> Pool ── Plan ──> Place, Preempt, Postpone, Grow ──> log ──> state
//
// A Pool is a copy of hosts, worlds and teams. A new leader builds it from the state, and then
// reads what each entry has changed. Plan is a function of that copy and the time, without a lock,
// a clock or randomness. A plan may be stale when it is applied. Then the state refuses it, and the
// next plan starts from the changes. Replan also knows the reservations of the plan before.
//
// # One pass
//
// Plan visits the waiting worlds in the order of the queue (order.go). A world with a claim waits
// for its victims (claim.go). Each other world does the first of these that it can (plan.go):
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
// a pass is kept for the elastic worlds that run below their maximum (growth.go).
//
// A world that has lost a host or a GPU comes before later jobs (replacement.go), also while its
// ranks are still ending (stand_in.go). A world before a planned drain learns whether it would get
// other hosts (move.go).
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
// Room is an amount of slots, GPUs, processors and memory. A place is consecutive ranks of a world
// that run on one host. A node is a host during a pass.
//
// A request is the places that a world wants. An offer is the room of one host for them, and a
// layout gives each place a host (layout.go). A domain is the hosts that share the labels of the
// setting topology down to some level (topology.go). A view is the room of each host under an
// assumption, such as that some worlds have ended.
//
// A reservation is room that later worlds may only use if they end in time. It lasts for one pass.
// A claim is room that no other world may use, and is part of the state. A reserved host is neither
// of these: it has joined for certain worlds, and runs no others. All other hosts are "of the
// pool".
//
// A team's quota bounds its firm worlds, which are those that are not preemptible. Its preemptible
// worlds may borrow beyond the quota (team.go).
//
// Candidates are the running worlds that may be preempted. A preemptor is a waiting world that
// seeks victims among them. A candidate is eligible if that preemptor may take it.
//
// # Cost
//
// A pass visits each host and each waiting world a few times. Worlds of one kind ask for the same,
// and free room only shrinks during a pass. So once one of them has not fitted, the others need no
// search. Worlds that may preempt the same others share one view of the pool without those.
//
// # Files
//
// The input, the pass and its output:
//
//	pool.go           the copy of the state, and its updates
//	world.go          a world's kind, its need, and the time of its end
//	plan.go           one pass, and the steps for each waiting world
//	order.go          the order of the queue: priority, quota, age and usage
//	result.go         the commands, the queue, and why each world waits
//	result_room.go    the resource that a waiting world lacks
//	result_shared.go  explanations that readers and similar worlds share
//	advice.go         the flags with which a waiting world would start
//	impossible.go     worlds that no host could ever run, and the flags that would fit
//
// Whether and where a world fits:
//
//	team.go           the limits and the quota of a team
//	owners.go         the limits for each user of a team
//	hosts.go          views of the room, and the hosts that suit a world
//	drains.go         hosts that take only worlds which end before a planned drain
//	hindrance.go      why one host could not run a world
//	partitions.go     the partitions in which a waiting world could run
//	named.go          worlds that name hosts, or avoid some
//	whole.go          worlds that take whole hosts
//	restraint.go      free room that a world must leave alone
//	fit.go            the search for a layout, and the costs of hosts
//	layout.go         how ranks are divided into places and given to hosts
//	topology.go       the order of hosts, and the choice of few domains
//	elastic.go        the size with which an elastic world starts
//	growth.go         free room that is kept for an elastic world
//
// If a world does not fit:
//
//	reserve.go        reservations and backfill
//	estimate.go       reservations where the ends of worlds are unknown
//	loan.go           loans of reserved room, and their recall
//	candidates.go     which worlds may be preempted, and by whom
//	preempt.go        the choice of victims
//	preempt_more.go   further preemptions in the same pass
//	prospect.go       room that a world will soon have
//	claim.go          room that is kept while victims end
//	deadlock.go       worlds that wait for each other's hosts
//	stuck_job.go      jobs that have hosts but lack a role
//	deadlock_jobs.go  which of those jobs give way
//
// If a world loses a host:
//
//	replacement.go    its turn in the queue
//	stand_in.go       room that is kept while its ranks end
//	move.go           whether it would get room before a planned drain
//
// Gangs:
//
//	gang.go           the world that stands for a gang
//	gang_fit.go       a layout for all members
//	gang_divide.go    the bounded search that divides the room
//	gang_result.go    why a gang waits
package scheduler
