//go:build !linux

package puller

import "errors"

// Only hosts with Linux offer images.

func hideProcess() error { return errors.ErrUnsupported }

func setGids(_, _ int) error { return errors.ErrUnsupported }

func flush(int) {}
