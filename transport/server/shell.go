package server

import (
	"context"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// checkNoShellRunsAgain refuses to repeat the world of `muster shell`. Its program only holds room
// for a terminal, and no terminal would connect. Such a world does the state no harm, so this is no
// rule of the state machine, and it applies under every version of the rules.
func (s *Server) checkNoShellRunsAgain(ctx context.Context, q *musterv1.UpsertWorldRequest) error {
	if !q.GetAgain() {
		return nil
	}
	name, isShell := q.GetSpec().GetWorld(), false
	s.local(func(st *fsm.State) {
		if st.Answered(q.GetMeta()) { // a retry must get the first answer
			return
		}
		rights, _ := st.RightsOf(callerOf(ctx))
		isShell = slices.ContainsFunc(st.Record(rights, name, 0).GetLabels(), func(l *musterv1.Label) bool {
			return l.GetKey() == fsm.AttendedLabel && l.GetValue() == "shell"
		})
	})
	if !isShell {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads { // the name may have a newer world by now
		return errNotLeading
	}
	return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS,
		"cannot run job %s again: it is a shell, which needs a terminal; open a new one with `muster shell`", name)
}
