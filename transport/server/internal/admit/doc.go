// Package admit decides which calls a server works on when more arrive than it can serve.
//
// A call needs a seat while it computes, and gives it up while it waits. The calls of one caller to
// one method are a flow. Flows form a tree, in which each branch remembers the time that its calls
// have recently held seats:
//
//	team ── caller ── method (a flow) ── connection
//
// A free seat goes to the team that has used the least, within it to such a caller, and then to
// such a method. The connections of a flow take turns. So more calls earn a caller no more time,
// and a flood of listings does not delay even its own caller's cancel.
//
// A flow is heavy if it uses over a twentieth of a processor, or has many calls. Heavy and light
// flows each have seats for half of the processors, so a light call never waits for a heavy one.
//
// For example, ann runs 500 listings on a server with two processors. One of them computes. Her
// colleague's listing gets the other seat at once. If he floods too, each gets half of the heavy
// seat. A flood of another team would get half of it, and leave each of the two a quarter.
//
//	queue.go      seats, and who gets the next one
//	call.go       the life of a call, and when it is refused
//	tree.go       the shares of teams, callers and methods
//	flow.go       the order within a flow, and paged listings
//	pauses.go     how heavy flows leave time for Raft and for the writes of others
//	throttled.go  which flows an administrator should hear of
package admit
