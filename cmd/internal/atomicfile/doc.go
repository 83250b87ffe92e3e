// Package atomicfile replaces a file so that a reader finds the old content or the new one, and
// never a part. It is the only way to do that below cmd. It imports the standard library alone.
package atomicfile
