//go:build !linux

package saves

import (
	"context"
	"os"
)

func remove(_ context.Context, path string) error { return os.Remove(path) }
