// Package cluster runs Muster servers as processes of this machine, for benchmarks and
// demonstrations.
//
// It starts a given muster binary with a new secret and reaches the servers as any client does.
// Their data and logs are in the temporary directory of a local.Group, and are removed with it.
package cluster
