// Package mpirun lets Open MPI's mpirun start its daemons in the places of a world.
//
// Rank 0 runs mpirun. The first rank of each other place runs Hold, and all further ranks sleep.
// A daemon gets there in four steps, each of which is a verb of the hidden `muster mpirun`:
//
//   - launch: mpirun runs Launch in place of ssh, which sends an exec with the pass of rank 0.
//   - deliver: the host runs Deliver beside the rank, which passes the command to a Unix socket.
//   - hold: Hold starts the command as its own child, once for each launch.
//   - rename: if places share a machine, Rename first gives the command a host name of its own.
//
// So the daemon and its MPI processes belong to the held rank, and need neither the leader nor the
// agent. The exec breaks if either of them ends, so Launch repeats it until it has the exit code.
//
// The files run in these processes:
//
//	FILE             PROCESS
//	settings.go      the agent, for the host file and the variables of mpirun; rankOf in launch
//	directory.go     the agent, for the arguments of mpirun; warnOfDirectory in launch
//	launch.go        launch
//	deliver.go       deliver; hold shares its request and its address
//	hold_linux.go    hold
//	rename_linux.go  hold, which chooses the name; Rename in rename
package mpirun
