//go:build !linux

package keeper

import "time"

// This file lets the client commands compile for other systems.

// Uptime returns 0, since no keeper runs on these systems.
func Uptime() time.Duration { return 0 }

// NewLease fails, since no keeper runs on these systems.
func NewLease() (*Lease, LeaseID, error) { return nil, LeaseID{}, Supported() }

// AttachLease fails likewise.
func AttachLease(LeaseID) (*Lease, error) { return nil, Supported() }

const socketCloseOnExec, receiveCloseOnExec, keeperSlack = 0, 0, 0

func pipe([]int) error               { return Supported() }
func memoryFile(string) (int, error) { return 0, Supported() }
func disableHugePages()              {}
func allowHugePages()                {}
func timerSlack() time.Duration      { return 0 }
func setTimerSlack(time.Duration)    {}
