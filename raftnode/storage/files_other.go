//go:build !linux

package storage

import (
	"os"
	"syscall"
)

const directFlag = 0

const errBadStructure = syscall.EIO

func hasInode(string, os.FileInfo) bool { return false }
