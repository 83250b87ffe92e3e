// Package attend holds the lease of `muster shell`, salloc and srun, by which the cluster knows
// that the caller of a job or a step lives. system/internal/leases says when such a lease ends.
//
// Two processes hold it, and either suffices. One is the caller. But a process that Ctrl-Z has
// stopped answers no ping, so the other is a companion outside the terminal's session. It reads a
// pipe from the caller. If that ends, the caller has died, and the companion tells the leader.
package attend
