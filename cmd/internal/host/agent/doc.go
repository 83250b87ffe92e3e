// Package agent makes this machine a host of the pool, which runs ranks as programs.
//
// An Agent is the host, whatever the number of worlds whose ranks it runs. Each rank runs below a
// keeper (package keeper), which outlives the agent. The state directory holds what an agent needs
// to go on where an earlier one stopped: its key, and the order of each rank until the cluster
// knows how it ended. So an agent can be killed, upgraded and started again without any program
// noticing.
//
// Keepers, the files of the state directory and ports are behind Machine, so that the simulation
// runs this same agent.
//
// It reaches the cluster through transport/client alone, and imports neither fsm nor raftnode.
package agent
