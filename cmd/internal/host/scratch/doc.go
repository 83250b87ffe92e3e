// Package scratch gives each world on a host of the pool a TMPDIR. It deletes the TMPDIR, and the
// files that the world has made in /dev/shm, when the cluster no longer has the world.
//
//	path                       content
//	TEMP/muster-RANDOM/NAME/   a TMPDIR, which only the user of the world can enter
//	TEMP/muster-RANDOM/KEY/    the stored script of a world with parked processes
//	STATE/scratch/KEY          a link to the TMPDIR, where KEY is GENERATION.CREATED.CLUSTER.UID
//	STATE/scratch/KEY.shm      the list of the world's files in /dev/shm
//
// The parent of a TMPDIR belongs to the agent, so no user can take or replace a name in it. One
// lock on the parent protects all TMPDIRs against systemd-tmpfiles. The names are short, since the
// path of a Unix socket has at most 107 bytes.
package scratch
