// Package heal measures how soon a job runs again after a failure, with real servers, agents and
// programs. The programs report when they run, and the benchmark also checks that each rank runs
// once.
//
// The programs are shell scripts, so the times end when processes run. Only the functions Training…
// wait for a step of PyTorch, which includes Python's imports.
//
// It signals only the servers, agents and ranks of the jobs that it has started. It needs Linux,
// and for the comparisons a python3 with torch.
package heal
