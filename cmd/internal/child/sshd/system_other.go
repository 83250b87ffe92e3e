//go:build !linux

package sshd

func setModes(int, []byte) {}
