package server

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Answers about a batch job advise what sbatch takes: see form.BatchAdvice. The servers reword
// them, so that the command line, the console and the SDKs agree. Views share messages with the
// state, so a view with advice is replaced by a copy.

// adviseBatchJobs rewords each answer, on the node that has built it.
func (s *Server) adviseBatchJobs(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	resp, err := handle(ctx, req)
	if err != nil {
		return resp, s.advisedRefusal(req, err)
	}
	switch r := resp.(type) {
	case *musterv1.UpsertWorldResponse:
		return advised(s, r), nil
	case *musterv1.SubmitJobResponse:
		return advised(s, r), nil
	case *musterv1.ExplainResponse:
		return advised(s, r), nil
	case *musterv1.FindJobResponse:
		r.Job = advised(s, r.Job)
	case *musterv1.ListJobsResponse:
		adviseRows(s, r.Jobs)
	case *musterv1.JobsResponse:
		adviseEach(s, r.Jobs)
	case *musterv1.ViewResponse:
		adviseEach(s, r.Worlds)
	case *musterv1.QueueResponse:
		adviseRows(s, r.Worlds)
	case *musterv1.HistoryResponse:
		adviseEach(s, r.Generations)
	}
	return resp, nil
}

// AdviseView returns a view, or a copy in the terms of sbatch if it advises a batch job.
func (s *Server) AdviseView(view proto.Message) proto.Message { return advised(s, view) }

// summaryOf returns the job that a name or a number means, or nil. Generation 0 is the latest.
func (s *Server) summaryOf(name string, generation uint64) *musterv1.JobSummary {
	var found *musterv1.FindJobResponse
	s.local(func(st *fsm.State) {
		found, _ = st.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name, Generation: generation})
	})
	return found.GetJob()
}

func adviseEach[V proto.Message](s *Server, views []V) {
	for i, view := range views {
		views[i] = advised(s, view)
	}
}

// adviseRows is adviseEach for views whose texts the state does not share, so it needs no copies.
// The rows of a long queue repeat a few texts, and each text is reworded once.
func adviseRows[V proto.Message](s *Server, rows []V) {
	reworded := map[string]string{}
	for _, row := range rows {
		visitTexts(row, func(text *string) {
			if !strings.Contains(*text, "--") || !s.isOfBatchJob(row) {
				return
			}
			if reworded[*text] == "" {
				reworded[*text] = batchAdvice(*text)
			}
			*text = reworded[*text]
		})
	}
}

// advised returns view, or a reworded copy if it is about a batch job and names a flag.
func advised[V proto.Message](s *Server, view V) V {
	namesFlag := false
	visitTexts(view, func(text *string) { namesFlag = namesFlag || strings.Contains(*text, "--") })
	if !namesFlag || !s.isOfBatchJob(view) {
		return view
	}
	view = proto.CloneOf(view)
	visitTexts(view, func(text *string) { *text = batchAdvice(*text) })
	return view
}

// hasBatchLabels reports whether sbatch has set some labels. A JobSummary has no other sign of a
// batch job.
func hasBatchLabels(labels []*musterv1.Label) bool {
	record := fsm.BatchRecordOf(labels, nil)
	return record.Name != nil || record.Cpus != 0
}

func (s *Server) isOfBatchJob(view proto.Message) bool {
	switch v := view.(type) {
	case *musterv1.JobSummary:
		return hasBatchLabels(v.GetLabels())
	case *musterv1.WorldView: // one from the history has no spec
		return v.GetSpec().GetExec().GetSteps() || hasBatchLabels(v.GetLabels())
	case *musterv1.JobView:
		roles := v.GetSpec().GetRoles()
		return len(roles) > 0 && roles[0].GetWorld().GetExec().GetSteps()
	case interface{ GetWorld() *musterv1.WorldView }:
		return s.isOfBatchJob(v.GetWorld())
	case *musterv1.QueuedWorld:
		return s.isBatchWorld(v.World, v.Generation)
	case *musterv1.Event:
		if v.Kind != musterv1.Event_KIND_JOB {
			return s.isBatchWorld(v.World, v.Generation)
		}
		return s.isOfBatchJob(s.summaryOf(v.Job, v.Generation))
	case *musterv1.UpsertWorldResponse: // it may lack the name
		return s.isOfBatchJob(s.summaryOf(fmt.Sprint(v.Generation), v.Generation))
	case *musterv1.SubmitJobResponse:
		return s.isOfBatchJob(s.summaryOf(v.Job, v.Generation))
	}
	return false
}

func (s *Server) isBatchWorld(name string, generation uint64) (isBatch bool) {
	s.local(func(st *fsm.State) {
		isBatch = st.Record(fsm.AllRights(), name, generation).GetSpec().GetExec().GetSteps()
	})
	return isBatch
}

// visitTexts calls visit for each sentence of Muster in a view, which may be a nil pointer.
func visitTexts(view proto.Message, visit func(*string)) {
	if !view.ProtoReflect().IsValid() {
		return
	}
	switch v := view.(type) {
	case *musterv1.ExplainResponse:
		visitTexts(v.World, visit)
		visitAll(v.Procs, visit)
		visitAll(v.Events, visit)
		visit(&v.QueueNote)
		visit(&v.TeamLimit)
		for i := range v.Notes {
			visit(&v.Notes[i])
		}
	case *musterv1.HistoryResponse_Generation:
		visitTexts(v.World, visit)
		visitAll(v.Events, visit)
	case *musterv1.WorldView:
		visitAll([]proto.Message{v.Condition, v.FirstCause, v.Trouble}, visit)
		visitAll(v.EarlierCauses, visit)
		visitAll(v.Procs, visit)
	case *musterv1.JobView:
		visitAll([]proto.Message{v.Condition, v.FirstCause, v.Trouble}, visit)
	case *musterv1.JobSummary:
		visit(&v.Reason)
		visitTexts(v.Trouble, visit)
	case *musterv1.ProcView:
		visit(&v.Cause)
		visitTexts(v.Assignment.GetExit(), visit)
	case *musterv1.Cause:
		visit(&v.Text)
		visitTexts(v.Exit, visit)
	case *musterv1.Event:
		visit(&v.Text)
		visitTexts(v.Exit, visit)
	case *musterv1.Exit:
		visitFailure(v, visit)
	case *musterv1.Condition:
		visit(&v.Reason)
	case *musterv1.Trouble:
		visit(&v.Text)
	case *musterv1.QueuedWorld:
		visit(&v.Why)
	case *musterv1.UpsertWorldResponse:
		visit(&v.Note)
	case *musterv1.SubmitJobResponse:
		visit(&v.Note)
	}
}

func visitAll[V proto.Message](views []V, visit func(*string)) {
	for _, view := range views {
		visitTexts(view, visit)
	}
}
