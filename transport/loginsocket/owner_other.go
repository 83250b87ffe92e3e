//go:build !linux

package loginsocket

import "os"

// belongsToRoot trusts no file, since agents run only on Linux.
func belongsToRoot(os.FileInfo) bool { return false }
