package fsm

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// GPUsOut returns the number of GPUs that are out, in the whole pool.
func (s *State) GPUsOut() (n int) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		n += int(h.roomOut().GPUs)
	}
	return n
}

// whyOut returns GPUState.why_out. g may be nil.
func (s *State) whyOut(g *musterv1.GPUState) string {
	switch {
	case !isOut(g):
		return ""
	case g.Out == nil && g.Cordon != nil:
		return strings.TrimSuffix("cordoned: "+g.Cordon.Reason, ": ")
	case g.Out == nil:
		return "a process from outside holds its memory"
	}
	remedy := "reset it, or reboot the machine"
	switch class := s.classOf(g.Out); {
	case class == needsRepair || g.Cordon != nil:
		remedy = "repair it, then uncordon it with --gpu"
	case g.NeedsOperator:
		remedy = "it has failed twice in a week, so repair it, then uncordon it with --gpu"
	case class == needsReboot:
		remedy = "reboot the machine"
	}
	return cmp.Or(xidName(g.Out), "it "+builtInSymptom(g.Out).text) + "; " + remedy
}

// viewGPUs omits what only the rules need, and the processes on hosts of others.
func (s *State) viewGPUs(r Rights, h *host) (views []*musterv1.GPUState) {
	for _, g := range h.rec.Gpus {
		v := &musterv1.GPUState{Gpu: g.Gpu, Out: g.Out, NeedsOperator: g.NeedsOperator, Cordon: g.Cordon, Faults: g.Faults}
		v.WhyOut = s.whyOut(g)
		if g.Gpu.Outsider != "" && !r.covers(h.rec.Team) {
			v.Gpu = proto.CloneOf(g.Gpu)
			v.Gpu.Outsider = "a process"
		}
		views = append(views, v)
	}
	return views
}

// explainGPUs notes a fault that w has outlived so far, and a host that it avoids after one.
func (s *State) explainGPUs(r *musterv1.ExplainResponse, w *world) {
	if c := s.expectedCause(w.rec); c != nil && w.rec.Stop == 0 {
		note(r, "%s; the program runs on, and may hang", c.Text)
	}
	if len(w.vacant) > 0 && FledGPU(w.rec) {
		h := s.pool.byName[w.rec.EarlierCauses[len(w.rec.EarlierCauses)-1].Machine]
		if h != nil && HasSurvivorOf(h.rec, w.rec.World) {
			note(r, "it avoids host %s, where SIGKILL has not ended one of its ranks", h.name)
		}
	}
}
