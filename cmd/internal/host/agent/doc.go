// Package agent turns the orders of the cluster into processes on this machine.
//
// An Agent is one host, whatever the number of its worlds. Agent.Run (agent.go) joins the cluster
// and starts the background loops. Package host maps the packages that it uses.
//
// # From an order to processes
//
// The leader sends one spawn order for each run of a rank. Package transport/client receives it,
// and calls the agent for each step. Those that name no file are in runs.go.
//
//	Accept     chooses the port of rank 0, and stores the order before the client confirms it
//	checkRank  looks up the Unix user, and runs the host's --check (check.go)
//	fetch      provides the copy of an upload (fetch.go), and the container of an image (images.go)
//	Spawn      calls start, which builds a keeper.Spec and starts a keeper, and then watch
//	Forget     drops the order once the cluster has the exit
//
// The keeper (package keeper) is a small process that starts the program and writes its log. On the
// way there, startOrWake may wake a parked process instead (standby_wake.go), and startInGroup adds
// a control group (limits.go). watch reports the start and the exit, and fault.go decides whether
// the host is to blame. In between, progress.go, stall.go and usage.go follow the program.
//
// # After a crash of the agent
//
// Keepers let their programs run on for Config.Keep, but the cluster waits only for a lease. The
// next agent continues from the state directory, as it does after an upgrade:
//
//	New     reads the stored orders, and adopts their keepers (agent.go)
//	join    presents the stored key and orders, so that it is the same host (join.go)
//	Resume  watches each adopted program, and so reports an exit that no agent has seen (runs.go)
//
// An order without a keeper was never started, and goes to Spawn. After a reboot that is uncertain,
// so the agent reports such a run as lost, and never starts it twice (statedir.Watermark). If the
// state directory is gone, the agent ends the old programs before it starts any (leftovers.go).
package agent
