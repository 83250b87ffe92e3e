//go:build !linux && !darwin

package agent

func machineMemory() uint64 { return 0 }
