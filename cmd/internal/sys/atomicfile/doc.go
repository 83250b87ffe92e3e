// Package atomicfile replaces a file so that a reader finds the old content or the new one, and
// never a part. It imports the standard library alone.
package atomicfile
