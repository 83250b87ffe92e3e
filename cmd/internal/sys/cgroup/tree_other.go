//go:build !linux

package cgroup

import (
	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// This file lets the client commands compile for other systems.

// Tree does not exist on these systems.
type Tree struct{}

// Open fails.
func Open(Config) (*Tree, error) { return nil, proc.Supported() }

// Sweep does nothing.
func Sweep() {}

// Create fails.
func (*Tree) Create(uint64, Limits) (*cgroupfs.Group, error) { return nil, proc.Supported() }

// CreateStandby fails.
func (*Tree) CreateStandby(string, Limits) (*cgroupfs.Group, error) { return nil, proc.Supported() }

// ResumeStandby does nothing.
func (*Tree) ResumeStandby(*cgroupfs.Group, Limits) error { return nil }

// Resume does nothing.
func (*Tree) Resume(map[uint64]Limits) error { return nil }

// Pin does nothing.
func (*Tree) Pin(*cgroupfs.Group, proc.CPUs) {}

func (*Tree) EnforcesPins() bool { return false }

// Recycle does nothing.
func (*Tree) Recycle(*cgroupfs.Group, Limits) {}

// Trim does nothing.
func (*Tree) Trim() {}

// Close does nothing.
func (*Tree) Close() {}

// Fence does not exist on these systems.
type Fence struct{}

// NewFence fails.
func (*Tree) NewFence([]string) (*Fence, error) { return nil, proc.Supported() }

// Apply fails.
func (*Fence) Apply(*cgroupfs.Group, []string) error { return proc.Supported() }

// Change fails.
func (*Fence) Change(*cgroupfs.Group, []string) error { return proc.Supported() }

// Exists returns false.
func Exists(*cgroupfs.Group) bool { return false }
