// Package migrate converts a state file of the earlier release into one of format 1 with rules of
// version 1, which every later release restores. Equal files have equal results.
//
// Package proto/earlier decodes the records. This package adapts their content:
//
//	read.go     the records of the file, and what is required of them
//	limits.go   settings that are new, and values that are out of range now
//	hosts.go    hosts, which were members of worlds and are members of the pool now
//	worlds.go   statuses that are new, and worlds whose programs cannot be taken over
//	stops.go    stop operations, which no longer wait for those hosts and programs
//	events.go   positions of events
//	write.go    the order of the new file
package migrate
