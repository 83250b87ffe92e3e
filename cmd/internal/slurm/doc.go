// Package slurm reads the job that runs this process from Slurm's variables, expands Slurm's host
// lists, and translates #SBATCH lines. It runs scontrol for the address of a node that has no name
// in DNS. It imports only the standard library and transport/input.
package slurm
