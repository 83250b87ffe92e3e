//go:build !linux

package pmi

// No rank runs on other systems, and some lack this flag.
const socketCloseOnExec = 0
