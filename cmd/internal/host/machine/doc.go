// Package machine is the operating system as an agent uses it: keepers, files, ports and accounts.
//
// Machine is the part that the simulation replaces, so that it runs the real agent. Local is the
// only other implementation.
package machine
