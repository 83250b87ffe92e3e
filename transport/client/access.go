package client

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/tlsconf"
)

type accessService = musterv1grpc.AccessServiceClient

var newAccess = musterv1grpc.NewAccessServiceClient

// Invite creates or changes an identity. Draw its credential with tlsconf.NewToken, send the hash,
// and give it the fingerprint of the answer.
func (c *Cluster) Invite(ctx context.Context, req *musterv1.InviteRequest) (*musterv1.InviteResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "add access", &req.Meta, rpc(newAccess, accessService.Invite, req))
}

// Take registers a token. The client's own Token must be an invitation.
func (c *Cluster) Take(ctx context.Context, req *musterv1.TakeRequest) (*musterv1.TakeResponse, error) {
	return do(ctx, c.client, call{op: "log in"}, rpc(newAccess, accessService.Take, req))
}

// Identities reads all pages of the identities that the caller may revoke.
func (c *Cluster) Identities(ctx context.Context, req *musterv1.ListRequest) (*musterv1.ListResponse, error) {
	req = proto.CloneOf(req)
	for all := []*musterv1.Identity(nil); ; {
		page, err := do(ctx, c.client, call{op: "list access", read: true}, rpc(newAccess, accessService.List, req))
		if err != nil {
			return nil, err
		}
		all = append(all, page.Identities...)
		if req.PageToken = page.NextPageToken; req.PageToken == "" {
			page.Identities = all
			return page, nil
		}
	}
}

// Revoke ends identities and their sessions.
func (c *Cluster) Revoke(ctx context.Context, req *musterv1.RevokeRequest) (*musterv1.RevokeResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "revoke", &req.Meta, rpc(newAccess, accessService.Revoke, req))
}

// SetGroupRule decides whether the members of a Unix group may log in.
func (c *Cluster) SetGroupRule(ctx context.Context, req *musterv1.SetGroupRuleRequest) (*musterv1.SetGroupRuleResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "set the group rule", &req.Meta, rpc(newAccess, accessService.SetGroupRule, req))
}

// Vouch returns a short-lived token for a Unix user whom this host has authenticated.
func (c *Cluster) Vouch(ctx context.Context, req *musterv1.VouchRequest) (*musterv1.VouchResponse, error) {
	return do(ctx, c.client, call{op: "log in", read: true}, rpc(newAccess, accessService.Vouch, req))
}

// WhoAmI describes the caller.
func (c *Cluster) WhoAmI(ctx context.Context, req *musterv1.WhoAmIRequest) (*musterv1.WhoAmIResponse, error) {
	return do(ctx, c.client, call{op: "identify", read: true}, rpc(newAccess, accessService.WhoAmI, req))
}

// OpenBrowser stores the session of a browser, or a ticket for one.
func (c *Cluster) OpenBrowser(ctx context.Context, req *musterv1.OpenBrowserRequest) (*musterv1.OpenBrowserResponse, error) {
	return do(ctx, c.client, call{op: "open the console"}, rpc(newAccess, accessService.OpenBrowser, req))
}

// Secure ends the plain connections of an open cluster.
func (c *Cluster) Secure(ctx context.Context, req *musterv1.SecureRequest) (*musterv1.SecureResponse, error) {
	return do(ctx, c.client, call{op: "secure"}, rpc(newAccess, accessService.Secure, req))
}

// Rotate begins to use the last secret in the files of the nodes.
func (c *Cluster) Rotate(ctx context.Context, req *musterv1.RotateRequest) (*musterv1.RotateResponse, error) {
	return do(ctx, c.client, call{op: "rotate"}, rpc(newAccess, accessService.Rotate, req))
}

// Retire ends the secret from before a rotation.
func (c *Cluster) Retire(ctx context.Context, req *musterv1.RetireRequest) (*musterv1.RetireResponse, error) {
	return do(ctx, c.client, call{op: "retire"}, rpc(newAccess, accessService.Retire, req))
}

// Denied reports whether err means that the caller's credential has ended or lacks a right. No
// retry can change that.
func Denied(err error) bool {
	refusal := RefusalOf(err)
	return refusal.GetFinal() || refusal.GetReason() == musterv1.Reason_REASON_NOT_ALLOWED
}

// Unrecognized reports whether err means that client and servers do not recognise each other. That
// may change, for example with a restore.
func Unrecognized(err error) bool {
	_, rejected := errors.AsType[*tlsconf.Rejection](err)
	return rejected || RefusalOf(err).GetReason() == musterv1.Reason_REASON_UNKNOWN_CALLER && !Denied(err)
}
