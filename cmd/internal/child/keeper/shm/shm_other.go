//go:build !linux

package shm

import "syscall"

// Remove does nothing, since no keeper runs on these systems.
func Remove(string) {}

// Watch does nothing either.
func Watch(string, string, *syscall.Credential) (finish func()) { return func() {} }
