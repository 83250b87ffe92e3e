package client

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

// A server drops the fields that it does not know, even when it forwards a request. So each
// connection holds a request back until its server has reported the rules that the request needs,
// and at least version.Oldest. version_refusal.go decides what happens if it reports older rules.
//
// The rules of a server never go back while it runs. So one answer to FindLeader, whoever has asked
// for it, counts until the TCP connection ends. The next one may reach a downgraded server.
//
// A plain request has only fields of version 1, which every server knows. For such a request, the
// answer on any connection of the client is enough. So a command that calls three servers in turn
// asks only the first.

// upgradeMethods work with every release, since operators need them to upgrade a cluster.
var upgradeMethods = []string{
	musterv1grpc.ClusterService_FindLeader_FullMethodName,
	musterv1grpc.ClusterService_Status_FullMethodName,
	musterv1grpc.ClusterService_SaveState_FullMethodName,
	musterv1grpc.ClusterService_RejoinNode_FullMethodName,
	musterv1grpc.ClusterService_RemoveNode_FullMethodName,
	musterv1grpc.ClusterService_TransferLeader_FullMethodName,
	musterv1grpc.AccessService_Take_FullMethodName, // the others need a login
}

// requirement is the version of the rules that a request needs.
type requirement struct {
	rules uint32
	field string // the path of a field that needs them; empty for version.Oldest
}

// versionGuard sends the client's version with each call of one connection, and holds back the
// requests that its server would misread.
type versionGuard struct {
	conn *grpc.ClientConn
	// reported are the rules that the server has reported. Each dial replaces the value, so that a
	// late answer cannot count for the next server.
	reported atomic.Pointer[atomic.Uint32]
	// witness is shared by the connections of a Client, and points to the last one whose server was
	// new enough. It is nil for Config.NewConn, which sends plain requests and streams unchecked.
	witness *atomic.Pointer[versionGuard]
}

// newGuardedConn returns a connection with a versionGuard. It is dialled when it is first used.
func newGuardedConn(
	address string, dial dialFunc, witness *atomic.Pointer[versionGuard], options []grpc.DialOption,
) (_ *grpc.ClientConn, err error) {
	g := &versionGuard{witness: witness}
	g.reported.Store(new(atomic.Uint32))
	own := []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(g.call),
		grpc.WithChainStreamInterceptor(g.open),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			g.reported.Store(new(atomic.Uint32))
			return dial(ctx, address)
		}),
	}
	g.conn, err = grpc.NewClient(scheme+address, slices.Concat(own, options)...)
	return g.conn, err
}

func withVersion(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, version.Key, strconv.Itoa(version.Current))
}

func (g *versionGuard) call(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	if request, ok := req.(proto.Message); ok {
		if err := g.checkRequest(ctx, method, request); err != nil {
			return err
		}
	}
	reported := g.reported.Load()
	err := invoke(withVersion(ctx), method, req, reply, conn, options...)
	if found, ok := reply.(*musterv1.FindLeaderResponse); ok && err == nil {
		reported.Store(found.GetMachineVersion())
		if g.witness != nil && g.rules() >= version.Oldest {
			g.witness.Store(g)
		}
	}
	return err
}

func (g *versionGuard) open(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if g.witness != nil && !slices.Contains(upgradeMethods, method) {
		if err := g.check(ctx, requirement{rules: version.Oldest}); err != nil {
			return nil, err
		}
	}
	return open(withVersion(ctx), desc, conn, method, options...)
}

// rules returns the rules that the present server has reported; 0 if it has not. g may be nil.
func (g *versionGuard) rules() uint32 {
	if g == nil || g.conn.GetState() != connectivity.Ready { // the next call would dial again
		return 0
	}
	return g.reported.Load().Load()
}

func (g *versionGuard) checkRequest(ctx context.Context, method string, request proto.Message) error {
	needed, field := version.Needed(request)
	switch {
	case needed > version.Oldest:
		return g.check(ctx, requirement{needed, field})
	case needed == 1 && g.passesPlain(method):
		return nil
	}
	return g.check(ctx, requirement{rules: version.Oldest})
}

// passesPlain reports whether a plain request may be sent without a word from this server.
func (g *versionGuard) passesPlain(method string) bool {
	return g.witness == nil || slices.Contains(upgradeMethods, method) || g.witness.Load().rules() >= version.Oldest
}

// check returns nil if the server may get a request. After an error, the request was not sent.
func (g *versionGuard) check(ctx context.Context, need requirement) error {
	if g.rules() >= need.rules {
		return nil
	}
	server := newCluster(g.conn)
	found, err := server.FindLeader(ctx, &musterv1.FindLeaderRequest{})
	switch {
	case rpcstatus.Transient(err) && rpcstatus.Refusal(err) == nil: // so that the outcome is not unknown
		return fmt.Errorf("server %s: %w: %w", g.conn.Target()[len(scheme):], errNotConnected, err)
	case Unrecognized(err) && need.rules == version.Oldest:
		// The server rejects the request too, perhaps with a better reason: a cluster that awaits its
		// restore tells the callers of the lost one to try again.
		return nil
	case err != nil:
		return err
	case found.GetMachineVersion() >= need.rules:
		return nil
	}
	refusal := refuseOlderRules(ctx, server, found, need)
	if refusal != nil && ctx.Err() != nil { // it lacks the server's answers, and would hide an earlier attempt's reason
		return fmt.Errorf("server %s: %w: %w", g.conn.Target()[len(scheme):], errNotConnected, ctx.Err())
	}
	return rpcstatus.Error(refusal)
}
