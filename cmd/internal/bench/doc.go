// Package bench has no code. The packages below it put load on Muster and measure it, for
// "muster bench" and for cmd/testing. No server or agent depends on them.
//
//	load      repeats operations and summarizes their times
//	scratch   finds free ports
//	local     runs processes on this machine and ends them
//	netns     connects network namespaces by a bridge
//	cluster   runs three servers as such processes
//	members   joins, reports and watches through the API
//	failover  measures leader changes
package bench
