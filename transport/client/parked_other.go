//go:build !linux

package client

// Only Linux runs ranks.
func standby() bool { return false }
