//go:build !linux

package cgroup

import "muster/cmd/internal/child/keeper"

// This file lets the client commands compile for other systems.

// Tree does not exist on these systems.
type Tree struct{}

// Open fails.
func Open(Config) (*Tree, error) { return nil, keeper.Supported() }

// Sweep does nothing.
func Sweep() {}

// Create fails.
func (*Tree) Create(uint64, Limits) (*keeper.Group, error) { return nil, keeper.Supported() }

// CreateStandby fails.
func (*Tree) CreateStandby(string, Limits) (*keeper.Group, error) { return nil, keeper.Supported() }

// ResumeStandby does nothing.
func (*Tree) ResumeStandby(*keeper.Group, Limits) error { return nil }

// Resume does nothing.
func (*Tree) Resume(map[uint64]Limits) error { return nil }

// Recycle does nothing.
func (*Tree) Recycle(*keeper.Group, Limits) {}

// Trim does nothing.
func (*Tree) Trim() {}

// Close does nothing.
func (*Tree) Close() {}

// Fence does not exist on these systems.
type Fence struct{}

// NewFence fails.
func (*Tree) NewFence([]string) (*Fence, error) { return nil, keeper.Supported() }

// Apply fails.
func (*Fence) Apply(*keeper.Group, []string) error { return keeper.Supported() }

// Change fails.
func (*Fence) Change(*keeper.Group, []string) error { return keeper.Supported() }

// Exists returns false.
func Exists(*keeper.Group) bool { return false }
