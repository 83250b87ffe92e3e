// Package local runs processes on this machine, and ends them all. It knows nothing of Muster, so
// the benchmarks of etcd use it, too.
//
// A Group owns its processes and a temporary directory, and removes both at its end.
package local
