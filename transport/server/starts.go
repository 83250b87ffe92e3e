package server

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxStartNotes bounds the notes on starts in one explanation.
const maxStartNotes = 10

// standbyOf returns what a host has reported for a run; nil if nothing.
func standbyOf(runs *musterv1.HostUsage_World, order uint64) *musterv1.Standby {
	if i := slices.Index(runs.GetOrders(), order); i >= 0 && i < len(runs.Standbys) {
		return runs.Standbys[i]
	}
	return nil
}

// explainStarts notes the paths for which ranks wait, how they have started, and how they would
// start next. Ranks with the same text share a note. It covers one page of fsm.State.Programs.
func (s *Server) explainStarts(q *musterv1.ExplainRequest, r *musterv1.ExplainResponse) {
	var programs []fsm.Program
	s.local(func(st *fsm.State) {
		if w := st.Record(fsm.AllRights(), q.GetWorld(), 0); w.GetGeneration() == r.World.GetGeneration() {
			programs, _ = st.Programs(q.GetWorld(), q.GetRank())
		}
	})
	var texts []string // in the order of their first ranks
	ranks := map[string][]uint32{}
	for _, p := range programs {
		if q.GetOneRank() && p.Rank != q.GetRank() {
			break
		}
		for _, text := range s.startTexts(q.GetWorld(), p) {
			if len(ranks[text]) == 0 {
				texts = append(texts, text)
			}
			ranks[text] = append(ranks[text], p.Rank)
		}
	}
	for _, text := range texts[:min(len(texts), maxStartNotes)] {
		subject := "rank"
		if len(ranks[text]) > 1 {
			subject = "ranks"
		}
		r.Notes = append(r.Notes, fmt.Sprint(subject, " ", id.FormatRuns(id.AppendRuns(nil, ranks[text])), " ", text))
	}
}

// startTexts describes the start of a program, from the last report of its host.
func (s *Server) startTexts(world string, p fsm.Program) (texts []string) {
	for _, runs := range s.cfg.Sessions.Usage(p.Host).GetWorlds() {
		if runs.World == world {
			texts = append(texts, hangTexts(runs, p.Order)...)
			texts = append(texts, standbyTexts(standbyOf(runs, p.Order))...)
			texts = append(texts, unwatchedTexts(runs, p.Order)...)
		}
	}
	return texts
}

func hangTexts(runs *musterv1.HostUsage_World, order uint64) []string {
	for _, hang := range runs.GetHangs() {
		if hang.GetOrder() == order {
			return []string{fmt.Sprintf("cannot start: the file system of %q does not respond; fix that mount, or stop the job", hang.GetPath())}
		}
	}
	return nil
}

func unwatchedTexts(runs *musterv1.HostUsage_World, order uint64) []string {
	for _, unwatched := range runs.GetUnwatched() {
		if slices.Contains(unwatched.GetOrders(), order) {
			return []string{"not watched for collectives: " + unwatched.GetReason()}
		}
	}
	return nil
}

// standbyTexts returns the rest of each note after "rank N". s may be nil.
func standbyTexts(s *musterv1.Standby) (texts []string) {
	switch {
	case s.GetStartedWarm():
		texts = append(texts, "started warm")
	case s.GetColdReason() != "":
		texts = append(texts, "started cold: "+s.ColdReason)
	}
	switch {
	case s.GetState() == musterv1.Standby_STATE_PARKED:
		texts = append(texts, strings.TrimSuffix("can start warm: a process is parked; "+s.Note, "; "))
	case s.GetState() == musterv1.Standby_STATE_WARMING:
		texts = append(texts, "would start cold: the parked process is not ready yet")
	case s.GetNote() != "":
		texts = append(texts, "would start cold: "+s.Note)
	}
	return texts
}
