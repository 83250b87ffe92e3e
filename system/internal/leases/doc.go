// Package leases tells a leader whether the callers of jobs and commands still live.
//
// A caller such as srun draws the id of a lease, and names it in its job and its execs. It holds
// the lease by keeping a call open. When its last call has ended, the lease runs out:
//
//	THE CALLER                          THE LEASE ENDS
//	is reported as dead                 at once
//	has closed its connection           after 3 s, since a proxy may have done that
//	  and its job has no hosts          after a minute, since that costs others nothing
//	is cut off, or has not called yet   after a minute
//	is done                             after a minute, in which its job ends with its own status
//
// Time passes in ticks of the leader, so it stands still while that is frozen. Callers hang up on a
// frozen leader. For a while after a late tick, they therefore count as cut off.
//
// For example, the only server is down from 0:00 to 5:00. A caller that was killed at 1:00 loses
// its lease at 6:00. One that lives calls again at 5:00, and loses nothing.
package leases
