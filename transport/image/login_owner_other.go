//go:build !unix

package image

import "io/fs"

func isOfUserOrRoot(fs.FileInfo) bool { return false }
