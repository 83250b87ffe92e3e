// Package hardware finds the processors, memory and GPUs that a host can offer. It also sets the
// variables through which NVIDIA's and AMD's libraries select GPUs.
package hardware
