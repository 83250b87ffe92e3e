//go:build !linux

package keeper

import "syscall"

func asUser(*syscall.Credential, func()) error { return Supported() }

func mayExecute(string) bool { return false }
