// Command bench measures Muster and compares it with etcd, on clusters that it starts on this
// machine. "make bench", "make failover", "make heal", "make bench-hosts", "make bench-images",
// "make bench-jobs", "make bench-release", "make bench-saves", "make bench-sbatch", "make
// bench-scale", "make bench-scheduler", "make bench-storm", "make bench-upload", "make bench-ways",
// "make bench-goodput" and "make soak" run it. The page deploy/docs/reference/benchmarks.md
// explains the figures. "bench backup" saves and restores a full state, and "bench overload"
// floods the leader.
//
// Smaller parts have benchmarks for "go test -run '^$' -bench": Array, JobHistory and Million in
// fsm, GPUSamples in system, Run in system/internal/forecast, JobsCommand and GPUFault in
// cmd/testing/e2e/process, and Start in cmd/internal/sys/cgroup.
//
// It runs from the top of the tree, where it finds ./muster and .build/etcd. It touches only the
// processes that it starts, their ports and temporary directories. The loads are below
// cmd/internal/bench; this package chooses their sizes and prints the tables.
package main
