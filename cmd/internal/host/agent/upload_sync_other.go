//go:build !linux

package agent

import "errors"

func (*localMachine) Sync(string) error { return errors.ErrUnsupported }
