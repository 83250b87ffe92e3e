// Command muster is the coordinator's single binary: server, host agent and command line client.
//
// The file of a command checks its flags and arguments, calls transport/client and prints the
// answer. Results go to standard output, as text or JSON. Errors and hints go to standard error.
// Exit codes: 0 success, 1 failure, 2 usage error, 3 no server answered, 4 timeout, 5 disk hangs.
package cli
