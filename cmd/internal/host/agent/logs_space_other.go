//go:build !linux

package agent

func spaceOf(string) (free, total usage) { return free, total }
