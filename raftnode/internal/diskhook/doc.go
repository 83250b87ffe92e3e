// Package diskhook lets tests fail and observe the writes of package storage to real files. A test
// replaces the variables before it opens a store. In a server they keep their defaults.
package diskhook
