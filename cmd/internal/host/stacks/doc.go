// Package stacks reads the states and stacks of a program's processes, from /proc and with py-spy.
//
// Inspect and Reader.Describe report on a stalled rank. Reader.Dump answers a user's request.
package stacks
