//go:build !linux

package storage

import "syscall"

const directFlag = 0

const errBadStructure = syscall.EIO
