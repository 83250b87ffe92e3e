// Package scratch finds free ports and a fast temporary directory for tests and benchmarks. Tests
// outside cmd use it too, so it is not below cmd/internal. It imports nothing of Muster.
package scratch
