// Package inprocess runs whole clusters for tests: three nodes in one process, on a network in
// memory and in virtual time, in which hours cost nothing. Package process runs real processes.
// Package simulation assembles and compares its servers with the same Server.
//
// A test that disturbs or compares nodes uses Bubble. Any other uses OneNode, which is cheaper.
package inprocess
