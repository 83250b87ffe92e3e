//go:build !linux

package keeper

func joinKeyring() (leave func(), err error) { return nil, Supported() }
