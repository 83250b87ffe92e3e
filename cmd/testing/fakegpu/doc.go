// Package fakegpu gives tests a machine with GPUs: a stand-in for nvidia-smi, and a file that
// replaces the kernel's log.
package fakegpu
