// Package jobfile turns a job file, and the flags that override it, into a request. It calls no
// server.
//
// The keys of a file are the flags of submit (keys.go). Load reads their values as texts (file.go),
// merges each role with its defaults, and gives the texts to a new specflags.Submit (values.go,
// plan.go). So the same code parses and checks a key and its flag.
package jobfile
