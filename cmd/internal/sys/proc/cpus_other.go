//go:build !linux

package proc

// OwnCPUs returns nil, since only Linux has CPU affinities here.
func OwnCPUs() CPUs { return nil }

// Lend does nothing.
func (CPUs) Lend() (restore func()) { return func() {} }
