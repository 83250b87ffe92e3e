package server

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

func (v *systemService) Defer(ctx context.Context, q *musterv1.DeferRequest) (*musterv1.DeferResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Defer{Defer: q}}, (*musterv1.Outcome).GetDefer)
}
