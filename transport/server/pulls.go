package server

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file adds the progress of pulls to answers. The state names the hosts that a job waits for,
// so no other host can speak for it. Their last samples have the progress.

// pullOf returns the pull that holds up a world or a job the most; nil if it waits for none.
func (s *Server) pullOf(ctx context.Context, name string, generation uint64) (worst *musterv1.ImagePull) {
	var hosts []fsm.PullingHost
	var isConcealed bool
	s.local(func(st *fsm.State) {
		rights, _ := st.RightsOf(callerOf(ctx)) // a caller whose access has just ended gets no rights
		hosts, isConcealed = st.PullingHosts(rights, name, generation)
	})
	for _, h := range hosts {
		pull := &musterv1.ImagePull{Host: h.Name, Hosts: uint32(len(hosts))}
		for _, sample := range s.cfg.Sessions.Usage(h.Proc).GetPulls() {
			if sample.GetGeneration() == h.Generation {
				pull.DoneBytes, pull.TotalBytes, pull.Trouble = sample.DoneBytes, sample.TotalBytes, sample.Trouble
			}
		}
		if isConcealed {
			pull.Trouble = ""
		}
		if worst == nil || isBehind(pull, worst) {
			worst = pull
		}
	}
	return worst
}

// isBehind reports whether only a has trouble, or else has done less than b.
func isBehind(a, b *musterv1.ImagePull) bool {
	if (a.Trouble == "") != (b.Trouble == "") {
		return a.Trouble != ""
	}
	return a.DoneBytes < b.DoneBytes
}

// describePull returns, for example, "pulls its image on gpu3: 25% of 4.0 GiB".
func describePull(p *musterv1.ImagePull) string {
	const mib, gib = 1 << 20, 1 << 30
	text := "pulls its image on " + p.Host
	if p.Hosts > 1 {
		text += fmt.Sprintf(" and %d more", p.Hosts-1)
	}
	if total := float64(p.TotalBytes); total > 0 {
		size := fmt.Sprintf("%.1f MiB", total/mib)
		if total >= gib {
			size = fmt.Sprintf("%.1f GiB", total/gib)
		}
		text += fmt.Sprintf(": %d%% of %s", int(min(100*float64(p.DoneBytes)/total, 100)), size)
	}
	if p.Trouble != "" {
		text += "; the last try failed: " + p.Trouble
	}
	return text
}

// addPulls makes the progress of its pull the reason of each job that waits for one.
func (s *Server) addPulls(ctx context.Context, jobs ...*musterv1.JobSummary) {
	for _, job := range jobs {
		if job.GetHosts() == "" || job.EndedUnixMs != 0 || ctx.Err() != nil {
			continue
		}
		job.Pull = s.pullOf(ctx, job.Job, job.Generation)
		if job.Pull != nil {
			job.Reason = describePull(job.Pull)
		}
	}
}

// addPullOfJob puts the progress of a pull first in the reason of an array or a job of roles.
func (s *Server) addPullOfJob(ctx context.Context, job *musterv1.JobView) {
	pull := s.pullOf(ctx, job.Job, job.Generation)
	if pull == nil {
		return
	}
	reason := describePull(pull)
	if job.Condition.Reason != "" {
		reason += "; " + job.Condition.Reason
	}
	job.Condition = proto.CloneOf(job.Condition) // it belongs to the state
	job.Condition.Reason = reason
}
