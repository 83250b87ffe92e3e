// Package load repeats operations and summarizes how long they took. It knows nothing of Muster,
// so the benchmarks of etcd use it, too.
//
// It starts no process and opens no file or connection: its caller provides the operations.
package load
