// Package scratch finds free ports for benchmarks and tests.
package scratch
