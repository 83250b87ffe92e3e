// Package exe finds the program that a command runs, and guesses its kind without running it.
//
// For example, `env A=1 nice ./solver` runs ./solver. If that needs libpetsc.so, which needs
// libmpi.so.12, then its MPI is MPICH.
//
// All paths are a user's, so they go through a userpath.FS and may hang on a dead mount. Keepers
// and batch nodes read them, and the agent must not.
//
// # Files
//
//	command.go   Command, and the file of its program
//	lookpath.go  the search in PATH
//	env.go       the command that env(1) runs
//	python.go    whether a program is Python
//	mpi.go       the families of MPI, and the wrappers around an MPI program; mpi_script.go has scripts
//	shell.go     the commands of a shell script
//	loader.go    the MPI library among those that a program loads
//	elf.go       the libraries that an ELF file names
package exe
