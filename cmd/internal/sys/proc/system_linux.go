package proc

import "golang.org/x/sys/unix"

// Supported returns an error on systems that cannot run ranks.
func Supported() error { return nil }

// BecomeReaper makes this process the parent of all orphans below it.
func BecomeReaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }
