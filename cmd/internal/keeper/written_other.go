//go:build !linux

package keeper

func openTarget(string, int, func(int) error) (int, error) { return 0, Supported() }
