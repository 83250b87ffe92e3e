package server

import (
	"context"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// Some jobs only hold room for their caller, and no caller would come if they ran again. They do
// the state no harm, so their refusal is no rule of the state machine, and it applies under every
// version of the rules.

// whyNotAgain has the refusal for each such value of fsm.AttendedLabel.
var whyNotAgain = map[string]string{
	"shell":  "it is a shell, which needs a terminal; open a new one with `muster shell`",
	"salloc": "it only held nodes for its caller; call salloc again",
	"srun":   "it only held nodes for its caller; call srun again",
}

// checkNoShellRunsAgain refuses to repeat the world of `muster shell`, salloc or a lone srun.
func (s *Server) checkNoShellRunsAgain(ctx context.Context, q *musterv1.UpsertWorldRequest) error {
	if !q.GetAgain() {
		return nil
	}
	name := q.GetSpec().GetWorld()
	return s.checkNeedsNoCaller(ctx, name, q.GetMeta(), func(st *fsm.State, rights fsm.Rights) []*musterv1.Label {
		return st.Record(rights, name, 0).GetLabels()
	})
}

// checkNoAllocationRunsAgain does the same for salloc or srun with --dependency, which make a job.
func (s *Server) checkNoAllocationRunsAgain(ctx context.Context, q *musterv1.ChangeJobRequest) error {
	if q.GetAgain() == nil {
		return nil
	}
	return s.checkNeedsNoCaller(ctx, q.Job, q.GetMeta(), func(st *fsm.State, rights fsm.Rights) []*musterv1.Label {
		found, _ := st.FindJob(rights, &musterv1.FindJobRequest{Name: q.Job, Generation: q.Generation})
		return found.GetJob().GetLabels()
	})
}

func (s *Server) checkNeedsNoCaller(
	ctx context.Context, name string, meta *musterv1.RequestMeta, labelsIn func(*fsm.State, fsm.Rights) []*musterv1.Label,
) error {
	why := ""
	s.local(func(st *fsm.State) {
		if st.Answered(meta) { // a retry must get the first answer
			return
		}
		rights, _ := st.RightsOf(callerOf(ctx))
		for _, label := range labelsIn(st, rights) {
			if label.GetKey() == fsm.AttendedLabel {
				why = whyNotAgain[label.GetValue()]
			}
		}
	})
	if why == "" {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads { // the name may have a newer job by now
		return errNotLeading
	}
	return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again: %s", name, why)
}
