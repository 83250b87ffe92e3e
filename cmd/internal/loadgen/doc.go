// Package loadgen has no code. The packages below it put load on Muster and measure it, for
// cmd/bench, cmd/demo and "muster bench". No server or agent depends on them.
//
//	load      repeats operations and summarizes their times
//	local     runs processes on this machine and ends them
//	cluster   runs three servers as such processes
//	members   joins, reports and watches through the API
//	failover  measures leader changes
//	heal      measures how soon a job runs again
package loadgen
