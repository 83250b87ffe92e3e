// Package raftlog summarizes the entries of a Raft log for `muster cluster log`.
//
//	summary.go   the fields of each command that may be shown
//	page.go      one bounded read, by the leader or from the files of a stopped server
//	list.go      a listing that consists of many pages
package raftlog
