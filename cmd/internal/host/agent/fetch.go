package agent

import (
	"context"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/uploads"
	"muster/transport/client"
)

// fetch provides the upload and the container that a rank needs before its start. It returns when
// ctx ends, even if a disk hangs.
func (a *Agent) fetch(ctx context.Context, rank *client.Rank) error {
	u, err := a.users.ofOrder(rank.Order)
	if err != nil || a.users.provideHome(u) != nil || a.isClosed() { // a container mounts the home
		return nil // Spawn reports the unusable account, or skips the start
	}
	if err := a.fetchUpload(ctx, rank, u); err != nil { // first, since the container mounts the upload
		return err
	}
	return a.fetchImage(ctx, rank, u)
}

func (a *Agent) fetchUpload(ctx context.Context, rank *client.Rank, u *machine.User) (err error) {
	if rank.Order.GetUpload() == nil {
		return nil
	}
	result := make(chan error, 1)
	a.running.Go(func() { result <- a.uploads.Provide(ctx, rank.Order, u) })
	select {
	case err = <-result:
	case <-ctx.Done():
	}
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if uploads.IsWorldFault(err) {
		a.logOf(rank).Warn("rank cannot be started", "error", err)
		return err
	}
	return a.blameHost(rank, err) // sets this host aside, so that the world can move
}
