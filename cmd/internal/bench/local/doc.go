// Package local runs processes on this machine, ends them all, and measures what they use. It knows
// nothing of Muster, so the benchmarks of etcd use it, too.
//
// A Group owns its processes and a temporary directory, and removes both at its end. Besides those,
// the package only reads: /proc, the metrics of servers, and the exits of a program.
package local
