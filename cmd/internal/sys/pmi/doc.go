// Package pmi is the server's side of PMI-1, through which the processes of MPICH find each other.
//
// PMI-1 is a protocol of lines with NAME=VALUE pairs, in which the program waits for each response.
// Flux RFC 13 specifies it, and MPICH's mpiexec is its reference.
//
// A Dialog serves one process, and bounds what the process may send. Its Store exchanges keys with
// the other ranks: in a keeper through the agent's relay host/pmi, and in a batch node through
// srun.
package pmi
