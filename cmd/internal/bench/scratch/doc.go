// Package scratch finds free ports and a fast temporary directory for benchmarks and tests.
package scratch
