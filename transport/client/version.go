package client

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

// versionOptions make a connection send the client's version, and hold back requests that its
// server would misunderstand.
var versionOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(versionedCall), grpc.WithChainStreamInterceptor(versionedStream)}

func withVersion(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, version.Key, strconv.Itoa(version.Current))
}

func versionedCall(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	if request, ok := req.(proto.Message); ok {
		if err := checkVersion(ctx, conn, request); err != nil {
			return err
		}
	}
	return invoke(withVersion(ctx), method, req, reply, conn, options...)
}

func versionedStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return open(withVersion(ctx), desc, conn, method, options...)
}

// dropUnasked removes Ulimits, JobRestart, ImageLogins and the wish for forecasts unless some rules
// know them, and reports whether it has changed the request. Users need not ask for them, so they
// must not cause a refusal.
func dropUnasked(request proto.Message, rules uint32) (dropped bool) {
	if dropWithPool(request, rules) {
		return true // the caller tries again
	}
	since, _ := version.Needed(&musterv1.WorldSpec{Ulimits: &musterv1.Ulimits{}})
	drop := func(spec *musterv1.WorldSpec) {
		if rules < since && spec.GetUlimits() != nil {
			spec.Ulimits, dropped = nil, true
		}
	}
	dropLogins := func(logins *[]*musterv1.ImageLogin) {
		needed, _ := version.Needed(&musterv1.UpsertWorldRequest{ImageLogins: *logins})
		if rules < needed && len(*logins) > 0 {
			*logins, dropped = nil, true
		}
	}
	switch q := request.(type) {
	case *musterv1.QueueRequest:
		return dropForecast(&q.Forecast, rules) || dropOverview(q, rules)
	case *musterv1.ListJobsRequest:
		return dropForecast(&q.Forecast, rules)
	case *musterv1.FindJobRequest:
		return dropForecast(&q.Forecast, rules)
	case *musterv1.JobsRequest:
		return dropForecast(&q.Forecast, rules)
	case *musterv1.ExplainRequest:
		return dropForecast(&q.Forecast, rules)
	case *musterv1.ChangeJobRequest:
		dropLogins(&q.ImageLogins)
	case *musterv1.UpsertWorldRequest:
		dropLogins(&q.ImageLogins)
		drop(q.GetSpec())
	case *musterv1.SubmitJobRequest:
		for _, role := range q.GetSpec().GetRoles() {
			drop(role.GetWorld())
			if rules < since && role.GetJobRestart() != nil && !q.KeepJobRestart { // defaults at the top of a job file lead to it
				role.JobRestart, dropped = nil, true
			}
		}
	}
	return dropped
}

// dropOverview is dropUnasked for what `muster queue` shows beside the waiting worlds.
func dropOverview(q *musterv1.QueueRequest, rules uint32) (dropped bool) {
	since, _ := version.Needed(&musterv1.QueueRequest{Overview: true})
	dropped = rules < since && (q.Overview || q.FoldArrays)
	if dropped {
		q.Overview, q.FoldArrays = false, false
	}
	return dropped
}

// checkVersion returns a refusal unless a server follows the rules that a request needs. It queries
// the server that will get the request, since an old one drops fields even when it forwards.
func checkVersion(ctx context.Context, conn *grpc.ClientConn, request proto.Message) error {
	needed, field := version.Needed(request)
	if needed == 1 {
		return nil
	}
	found, err := newCluster(conn).FindLeader(ctx, &musterv1.FindLeaderRequest{})
	if err != nil || found.GetMachineVersion() >= needed {
		return err
	}
	if found.GetMachineVersion() > 0 { // this may spare the call of Status, which waits for all nodes
		dropped := dropUnasked(request, found.MachineVersion)
		if dropped {
			return checkVersion(ctx, conn, request)
		}
	}
	status, err := newCluster(conn).Status(ctx, &musterv1.StatusRequest{})
	if err != nil {
		return err
	}
	rules := status.GetState().GetMachineVersion()
	if status.GetLeader() == nil || rules == 0 || rules >= needed {
		return rpcstatus.Error(&musterv1.Refusal{
			Reason: musterv1.Reason_REASON_NOT_LEADER, Leader: status.GetLeader(),
			Message: fmt.Sprintf("the field %s requires rules of version %d, which this server does not have yet: try the leader", field, needed),
		})
	}
	dropped := dropUnasked(request, rules)
	if dropped {
		return checkVersion(ctx, conn, request)
	}
	return rpcstatus.Error(&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_UNSUPPORTED, Field: field,
		Message: fmt.Sprintf("the field %s requires rules of version %d, and the cluster follows version %d; %s",
			field, needed, rules, upgradeRemedy(status, needed)),
	})
}

// upgradeRemedy returns the steps by which an operator moves a cluster to the needed rules.
func upgradeRemedy(status *musterv1.StatusResponse, needed uint32) string {
	var old []string
	for _, n := range status.GetNodes() {
		if n.GetMachineVersion() < needed {
			old = append(old, n.GetName())
		}
	}
	remedy := "activate them with 'muster cluster transfer-leader'"
	if len(status.GetNodes()) == 1 {
		remedy = "activate them by restarting the server"
	}
	if len(old) > 0 {
		remedy = "upgrade or start " + strings.Join(old, ", ") + ", then " + remedy
	}
	return remedy
}
