// Package serve has the commands that make this process a server, a host agent or a keeper: server,
// host, dev, run and keep. Each turns its flags into a configuration for node, agent or launch. The
// commands below server work on the data directory of a stopped one. Only ranks call mpirun, which
// starts the daemons of Open MPI.
package serve
