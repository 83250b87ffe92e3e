//go:build !linux

package container

import (
	"context"

	"muster/cmd/internal/child/keeper"
)

// Start fails, since programs run only on Linux.
func Start(context.Context, Config) (*keeper.Program, Info, error) {
	return nil, Info{}, keeper.Supported()
}
