//go:build !linux

package sshd

import "golang.org/x/sys/unix"

// Ranks run only on Linux.

func renameExclusively(_, _ string) error     { return unix.ENOSYS }
func (*sftpServer) statvfs(sftpRequest) error { return unix.ENOSYS }
