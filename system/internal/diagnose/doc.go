// Package diagnose finds the stuck rank and the slow rank of a world from its collectives.
//
// Its functions are pure. Hosts provide their input (cmd/internal/host/collectives), which is
// untrusted. The leader logs only their results (system/collectives.go).
//
//	stall.go  which ranks the others wait for
//	words.go  the sentences of a verdict
//	slow.go   which rank waits least
package diagnose
