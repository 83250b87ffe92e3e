//go:build !linux

package paced

import (
	"context"
	"os"
)

// Remove deletes a file.
func Remove(_ context.Context, path string) error { return os.Remove(path) }
