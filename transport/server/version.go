package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

// upgradeMethods are served under all rules and to all callers, since an upgrade needs them.
var upgradeMethods = map[string]bool{
	// The status.
	musterv1grpc.ClusterService_FindLeader_FullMethodName: true,
	musterv1grpc.ClusterService_Status_FullMethodName:     true,
	musterv1grpc.ClusterService_RaftLog_FullMethodName:    true,
	musterv1grpc.AccessService_WhoAmI_FullMethodName:      true,
	// Backups.
	musterv1grpc.ClusterService_SaveState_FullMethodName: true,
	// Registrations and changes of membership.
	musterv1grpc.ClusterService_RegisterNode_FullMethodName:   true,
	musterv1grpc.ClusterService_RejoinNode_FullMethodName:     true,
	musterv1grpc.ClusterService_RemoveNode_FullMethodName:     true,
	musterv1grpc.ClusterService_TransferLeader_FullMethodName: true,
	// Servers copy uploads and output from each other. A removal waits for the copies of uploads.
	musterv1grpc.ArchiveService_HeldArchives_FullMethodName: true,
	musterv1grpc.ArchiveService_CopyArchive_FullMethodName:  true,
	musterv1grpc.ArchiveService_ReadArchive_FullMethodName:  true,
	musterv1grpc.ClusterService_Tails_FullMethodName:        true,
}

// rules returns the version of the rules in the state of this node. It never decreases.
func (s *Server) rules() (rules uint32) {
	s.local(func(st *fsm.State) { rules = st.MachineVersion() })
	return rules
}

// checkVersion refuses a call if the rules or its caller are too old, or its request is too new.
func (s *Server) checkVersion(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if err := s.refuseOldVersions(ctx, info.FullMethod, !isStale(req)); err != nil {
		return nil, err
	}
	if err := s.refuseNewerFields(req); err != nil {
		return nil, err
	}
	return handle(ctx, req)
}

// checkStreamVersion refuses a stream if the rules or its caller are too old.
func (s *Server) checkStreamVersion(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	const canForward = false
	if err := s.refuseOldVersions(stream.Context(), info.FullMethod, canForward); err != nil {
		return err
	}
	return handle(srv, stream)
}

// refuseOldVersions refuses all methods but those of an upgrade while the rules or the caller are
// older than version.Oldest. The state of a follower may lag, so it forwards what it can.
func (s *Server) refuseOldVersions(ctx context.Context, method string, canForward bool) error {
	callerVersion := version.OfCaller(metadata.ValueFromIncomingContext(ctx, version.Key))
	isOldCaller := callerVersion != version.Default && callerVersion < version.Oldest
	hasOldRules := s.hasOldRules()
	if (!isOldCaller && !hasOldRules) || upgradeMethods[method] || !strings.HasPrefix(method, "/muster.") {
		return nil
	}
	if !hasOldRules {
		return refuseOldCaller(method, callerVersion)
	}
	if _, _, leads := s.cfg.System.Serving(); !leads && canForward {
		return errNotLeading
	}
	return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "%s", s.cfg.Node.WhyRulesAreOld())
}

// hasOldRules reports whether this node has a state whose rules are older than version.Oldest.
func (s *Server) hasOldRules() bool {
	if s.hasServedRules.Load() { // This spares each call the lock of the state.
		return false
	}
	rules := s.rules()
	if rules >= version.Oldest {
		s.hasServedRules.Store(true)
	}
	return rules > 0 && rules < version.Oldest
}

// refuseOldCaller says what to upgrade. The reason is not REASON_UNSUPPORTED, for which old clients
// tell their users to upgrade the servers. A member is told to try again, since an agent stops its
// programs after a final refusal, and a new agent can still take them over.
func refuseOldCaller(method string, callerVersion uint32) error {
	reason := musterv1.Reason_REASON_NOT_ALLOWED
	if method == musterv1grpc.MemberService_Join_FullMethodName || method == musterv1grpc.MemberService_Session_FullMethodName {
		reason = musterv1.Reason_REASON_NOT_SERVING
	}
	return rpcstatus.New(reason, "this client or agent is too old for the cluster: it supports rules of version %d, and needs version %d; "+
		"upgrade the muster binary, the Python package or the Go SDK on this machine to %s or later",
		callerVersion, version.Oldest, version.OldestRelease)
}

// refuseNewerFields keeps a request out of the log until its rules are in force, since older nodes
// would apply it differently. A follower may lag, so it leaves the refusal to the leader.
func (s *Server) refuseNewerFields(req any) error {
	needed, field := version.Needed(req.(proto.Message))
	what := "field " + field
	set, _ := req.(*musterv1.SetRequest)
	for _, c := range set.GetChanges() { // older rules would say that there is no such setting
		if since := fsm.VersionOfSetting(c.GetName()); since > 1 && since >= needed {
			needed, field, what = since, cmp.Or(field, "changes"), "setting "+c.GetName()
		}
	}
	if needed == 1 || needed <= s.rules() {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads {
		return errNotLeading
	}
	return rpcstatus.Error(&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_UNSUPPORTED, Field: field,
		Message: fmt.Sprintf("the %s requires rules of version %d, and the cluster follows older ones; see 'muster cluster upgrade-check'",
			what, needed),
	})
}
