// Package cli is the command line of the muster binary. It assembles the tree of commands in
// root.go, runs one, and turns its error into a message and an exit code. Only cmd/muster imports
// it, and only it and the packages below it import cobra.
//
// These packages have the commands:
//
//	submit     submit, shell
//	batch      sbatch, srun, squeue, sacct, scancel, sinfo, scontrol, links
//	jobs       wait, cancel, again, requeue, world, job, stop, start, address
//	inspect    jobs, ps, view, explain, watch, logs, exec, forward, ssh-config
//	admin      cluster, state, hosts, team, queue, access, login and the like
//	serve      server, host, dev, run, keep, mpirun
//	setup      setup
//	bench      bench
//	bugreport  debug
//
// They share these:
//
//	flagdef    declares a flag with its parser
//	base       global flags, the connection, exit codes
//	attend     holds the lease of a shell, an allocation or a step
//	lookup     finds the world or the job that a name means
//	specflags  turns flags into the spec of a world; start there to add a flag to submit
//	jobfile    turns a job file into a request
//
// A command reads its flags and arguments (parse), calls transport/client and prints the answer
// (render). Results go to standard output, as text or JSON. Errors and hints go to standard error.
//
// The tests here run whole command lines, the scripts in testdata and the examples of the manual.
package cli
