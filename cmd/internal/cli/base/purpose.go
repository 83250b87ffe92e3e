package base

import (
	"context"

	"google.golang.org/grpc/metadata"

	"muster/transport/rpcstatus"
)

// ForCancel gives the calls of a context the purpose rpcstatus.PurposeCancel.
func ForCancel(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpcstatus.PurposeKey, rpcstatus.PurposeCancel)
}

// ForWait gives the calls of a context the purpose rpcstatus.PurposeWait.
func ForWait(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpcstatus.PurposeKey, rpcstatus.PurposeWait)
}
