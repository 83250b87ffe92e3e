//go:build !linux

package keeper

import (
	"errors"
	"runtime"
	"time"
)

// This file lets the client commands compile for other systems.

// Supported returns an error on systems that cannot run ranks.
func Supported() error {
	return errors.New("cannot run ranks on " + runtime.GOOS + ": they need Linux; use 'muster world create' with a cluster that has Linux hosts")
}

// Uptime returns 0, since no keeper runs on these systems.
func Uptime() time.Duration { return 0 }

const socketCloseOnExec, receiveCloseOnExec, keeperSlack = 0, 0, 0

func pipe([]int) error               { return Supported() }
func memoryFile(string) (int, error) { return 0, Supported() }
func smallPages(uintptr)             {}
func timerSlack() time.Duration      { return 0 }
func setTimerSlack(time.Duration)    {}
