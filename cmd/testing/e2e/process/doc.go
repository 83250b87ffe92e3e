// Package process builds the muster program for tests, and runs it. A test ends every process that
// it started. The methods are for the test's goroutine, and fail the test.
//
// The tests of this package run clusters as operators do: three servers on loopback, each a process
// of its own, with host agents and other commands. They kill, pause, wipe and restart them.
// A test of agents or programs alone uses OneServer, which is cheaper.
//
// Their leases and timeouts are short, so they need real time. TestSmoke is the exception.
package process
