//go:build !linux

package keeper

// RemoveShm does nothing, since no keeper runs on these systems.
func RemoveShm(string) {}

func watchShm(Spec, string) (note func()) { return func() {} }
