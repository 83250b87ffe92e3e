//go:build !linux

package mpirun

import "errors"

// Hold needs Linux, as all ranks do.
func Hold(<-chan struct{}, string, bool) (int, error) { return 0, errors.ErrUnsupported }

// Rename needs Linux.
func Rename(string, []string) error { return errors.ErrUnsupported }
