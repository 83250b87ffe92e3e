//go:build !linux

package sshd

// Ranks run only on Linux.
func setModes(int, []byte) {}
