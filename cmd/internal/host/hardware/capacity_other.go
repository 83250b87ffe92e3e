//go:build !linux && !darwin

package hardware

func machineMemory() uint64 { return 0 }
