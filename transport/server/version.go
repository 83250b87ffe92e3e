package server

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

// rules returns the version of the rules in the state of this node. It never decreases.
func (s *Server) rules() (rules uint32) {
	s.local(func(st *fsm.State) { rules = st.MachineVersion() })
	return rules
}

// checkVersion keeps a request out of the log until its rules are in force, since older nodes would
// apply it differently. A follower may lag, so it leaves the refusal to the leader.
func (s *Server) checkVersion(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if err := s.refuseNewerFields(req); err != nil {
		return nil, err
	}
	return handle(ctx, req)
}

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

// dropEarlyFeatures removes features, processors and memory from the join of a host under rules of
// version 1, which must not store them. Its hello declares them again.
func (s *Server) dropEarlyFeatures(q *musterv1.JoinRequest) {
	if q.GetHost() != nil && s.rules() < fsm.HostsDeclareFeatures {
		q.Host.Features, q.Host.MilliCpus, q.Host.MemoryBytes = nil, 0, 0
	}
}
