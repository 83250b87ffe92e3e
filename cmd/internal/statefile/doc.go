// Package statefile describes and compares state files. It needs no cluster.
//
// It reads states through fsm, and prints nothing: render does.
package statefile
