// Package cli has the commands of the muster binary. It is the only package that imports cobra, and
// only cmd/muster imports it.
//
// The file of a command reads its flags and arguments (parse), calls transport/client and prints
// the answer (render). The commands that keep running hand a configuration to node, agent or
// launch. Results go to standard output, as text or JSON. Errors and hints go to standard error.
// main.go has the exit codes. input_flags.go lets all flags accept the forms that people type, so
// the file of a command sees only the clean ones.
package cli
