package image

// IsPath reports whether Pin takes a name for a file or a directory. A program that reads names
// from a file of settings can then make them relative to that file.
func IsPath(name string) bool { return isPath(name) }
