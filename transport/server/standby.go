package server

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxStandbyNotes bounds the notes on parked processes in one explanation.
const maxStandbyNotes = 10

// standbyOf returns what a host has reported for a run; nil if nothing.
func standbyOf(runs *musterv1.HostUsage_World, order uint64) *musterv1.Standby {
	if i := slices.Index(runs.GetOrders(), order); i >= 0 && i < len(runs.Standbys) {
		return runs.Standbys[i]
	}
	return nil
}

// explainStandbys notes how the running ranks have started, and how they would start next. Ranks
// with the same story share a note. It covers one page of fsm.State.Programs.
func (s *Server) explainStandbys(q *musterv1.ExplainRequest, r *musterv1.ExplainResponse) {
	if !r.GetWorld().GetSpec().GetExec().GetStandby() {
		return
	}
	var programs []fsm.Program
	s.local(func(st *fsm.State) {
		if w := st.Record(fsm.AllRights(), q.GetWorld(), 0); w.GetGeneration() == r.World.GetGeneration() {
			programs, _ = st.Programs(q.GetWorld(), q.GetRank())
		}
	})
	var stories []string
	ranks := map[string][]uint32{}
	for _, p := range programs {
		if q.GetOneRank() && p.Rank != q.GetRank() {
			break
		}
		for _, runs := range s.cfg.Sessions.Usage(p.Host).GetWorlds() {
			if runs.World != q.GetWorld() {
				continue
			}
			for _, story := range storiesOf(standbyOf(runs, p.Order)) {
				if ranks[story] = append(ranks[story], p.Rank); len(ranks[story]) == 1 {
					stories = append(stories, story)
				}
			}
		}
	}
	for _, story := range stories[:min(len(stories), maxStandbyNotes)] {
		subject := "rank"
		if len(ranks[story]) > 1 {
			subject = "ranks"
		}
		r.Notes = append(r.Notes, fmt.Sprint(subject, " ", id.FormatRuns(id.AppendRuns(nil, ranks[story])), " ", story))
	}
}

// storiesOf returns the predicates of sentences about a rank. s may be nil.
func storiesOf(s *musterv1.Standby) (stories []string) {
	switch {
	case s.GetStartedWarm():
		stories = append(stories, "started warm")
	case s.GetColdReason() != "":
		stories = append(stories, "started cold: "+s.ColdReason)
	}
	switch {
	case s.GetState() == musterv1.Standby_STATE_PARKED:
		stories = append(stories, strings.TrimSuffix("can start warm: a process is parked; "+s.Note, "; "))
	case s.GetState() == musterv1.Standby_STATE_WARMING:
		stories = append(stories, "would start cold: the parked process is not ready yet")
	case s.GetNote() != "":
		stories = append(stories, "would start cold: "+s.Note)
	}
	return stories
}
