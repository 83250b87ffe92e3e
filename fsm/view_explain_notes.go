package fsm

import (
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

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

// explainDrain notes what the next planned drain does to w.
func (s *State) explainDrain(r *musterv1.ExplainResponse, w *world) {
	h, at := s.nextDrained(w)
	if h == nil || w.rec.Stop != 0 {
		return
	}
	fate := "it moves then, since it has reported no save"
	switch {
	case s.endsBy(w, at):
		fate = "its time limit ends before that"
	case w.rec.Spec.GetRestart() == nil:
		fate = "it is stopped then, since it has no restart policy"
	case w.rec.Move.GetNoticeNs() != 0:
		fate = "it moves at the end of its next save, or else then"
	}
	note(r, "its host %s is drained in %v; %s", h.name, s.drainIn(h), fate)
}

// explainUnixUser notes the hosts that w avoids.
func (s *State) explainUnixUser(r *musterv1.ExplainResponse, w *world) {
	var names []string
	for _, h := range s.hostsWithoutUser(w) {
		names = append(names, h.name)
	}
	if len(names) > 0 {
		note(r, "it avoids %s, which cannot run programs as the Unix user %s", printNames(names), w.rec.UnixUser)
	}
}

// explainSize notes what can change the size of an elastic world.
func (s *State) explainSize(r *musterv1.ExplainResponse, w *world) {
	e, n := w.rec.Spec.GetElastic(), Size(w.rec.Spec)
	if e == nil || w.rec.End != nil {
		return
	}
	text := fmt.Sprintf("it has %d of %d to %d ranks", n, e.MinProcs, e.MaxProcs)
	switch {
	case s.keepsMinimum(w):
		text += ", and leaves the other room to the roles of its job that have yet to start"
	case len(w.vacant) > 0:
		text = fmt.Sprintf("it starts with as many of %d to %d ranks as fit", e.MinProcs, e.MaxProcs)
	case w.rec.Growth != nil:
		text += ", and " + describeGrowth(w.rec)
	case MayGrow(w.rec):
		text += ", and grows when there is room that no waiting world needs"
	}
	note(r, "%s", text)
}

func explainRequeues(r *musterv1.ExplainResponse, w *musterv1.WorldRecord) {
	if most := w.Spec.GetRequeueAtLimit(); w.Requeues < most {
		note(r, "at its time limit it goes to the back of the queue with a fresh limit; it has used %d of %s",
			w.Requeues, plural(most, "requeue"))
	} else if most > 0 {
		note(r, "it has used its %s, so it fails at its time limit", plural(most, "requeue"))
	}
}

// explainWarnings notes the first rank with each kind of warning, among the first explainStep ranks
// of w, and counts the others.
func (s *State) explainWarnings(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Spec.GetExec() == nil {
		return
	}
	var recs []*record
	visited := 0
	for _, slot := range w.members.from(0) {
		if visited++; visited > explainStep {
			break
		}
		if rec := s.recs.at(slot); rec.extras().progress != nil {
			recs = append(recs, rec)
		}
	}
	s.explainWarningsOf(r, w, recs...)
}

// explainWarningsOf is explainWarnings for some ranks of w.
func (s *State) explainWarningsOf(r *musterv1.ExplainResponse, w *world, recs ...*record) {
	var unreadable, overdue []*record
	for _, rec := range recs {
		switch p := rec.extras().progress; {
		case !rec.isRunning():
		case p.GetUnreadable() != "":
			unreadable = append(unreadable, rec)
		case p.GetNoStepSinceNs() != 0:
			overdue = append(overdue, rec)
		}
	}
	if len(unreadable) > 0 {
		note(r, "%s %s", nameFirst(unreadable), describeUnreadable(unreadable[0].extras().progress))
	}
	if len(overdue) > 0 && s.lacksStep(w, overdue[0]) {
		note(r, "%s %s", nameFirst(overdue), s.describeNoStep(w, overdue[0].extras().progress))
	}
}

// nameFirst returns "rank 3 on b", and how many other ranks there are.
func nameFirst(recs []*record) string {
	name := fmt.Sprintf("rank %d on %s", recs[0].rank, recs[0].machine())
	if len(recs) > 1 {
		name += fmt.Sprintf(" (like %d more)", len(recs)-1)
	}
	return name
}

// Hosts park and wake processes by themselves, and the state has no record of them. A host without
// the feature only starts more slowly, so a world does not need it.

const featureStandby = "standby" // it knows Exec.Standby

// explainStandby notes the first host of w that parks no processes.
func (s *State) explainStandby(r *musterv1.ExplainResponse, w *world) {
	if !w.rec.Spec.GetExec().GetStandby() {
		return
	}
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		if h.lacks(featureStandby) {
			note(r, "its ranks on %s start cold, since that agent lacks the feature %s; upgrade it, or use --needs %[2]s", h.name, featureStandby)
			return false
		}
		return place < explainStep
	})
}

// explainPart explains a task or replica of which no world is known; nil if there is none.
func (s *State) explainPart(rights Rights, q *musterv1.ExplainRequest) *musterv1.ExplainResponse {
	p, ok := s.visiblePart(rights, q.GetWorld())
	if !ok || !p.exists() || q.GetOneRank() {
		return nil
	}
	j := p.role.job.rec
	view := &musterv1.WorldView{World: p.name(), Team: j.Team, Owner: j.Owner, Condition: s.conditionOfPart(p)}
	r := &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: view}
	note(r, "it is a %s of job %s, and has no world now; see `muster job get %[2]s`", p.kind(), j.Spec.Job)
	return r
}

// explainNextRun notes that a job will create another world with the name of an ended one.
func (s *State) explainNextRun(r *musterv1.ExplainResponse, rights Rights) {
	if p, ok := s.visiblePart(rights, r.World.World); ok && p.awaitsTurn() {
		note(r, "this is an earlier run: the %s of job %s with this name waits for its turn", p.kind(), p.role.job.name())
	}
}

// describeLoss returns why a host is not alive. If the cluster refuses its credential, the text
// also has the remedy. That part is not stored, since a credential can end after the loss.
func (s *State) describeLoss(h *host) (text string, refused bool) {
	rec := s.hostRecord(h)
	if text = rec.cause(); !isLost(rec) {
		return text, false
	}
	why := s.whyRefused(h)
	if why == "" {
		return text, false
	}
	if !strings.Contains(text, why) {
		text += "; it cannot return, since " + why
	}
	return fmt.Sprintf("%s; start its agent with a new invitation or token for %s, from `muster access add`", text, groupOf(h.rec.Owner)), true
}

// explainRefused notes one lost host that needs a new credential: that of the first cause, one with
// a place of the world, or one for which the world waits.
func (s *State) explainRefused(r *musterv1.ExplainResponse, rights Rights, rec *musterv1.WorldRecord) {
	noted := func(h *host) bool {
		text, refused := s.describeLoss(h)
		if !refused || !rights.seesHost(h) {
			return false
		}
		note(r, "host %s is lost: %s", h.name, text)
		return true
	}
	w, first := s.byGeneration[rec.Generation], s.pool.byName[rec.FirstCause.GetMachine()]
	if first != nil && noted(first) || w == nil || !s.pool.hasClosed(isLostHost) {
		return
	}
	asks, visited := demandOf(w), 0
	isOwn := func(p *musterv1.PlaceRecord) bool { return p.World == rec.World }
	isReserved := func(r *musterv1.ReservedWorld) bool { return r.World == rec.World }
	awaits := func(h *host) bool {
		_, suits := asks.suits(h)
		return suits && len(w.vacant) > 0 && h.serves(rec.Team) &&
			(!h.isReserved() && !OnlyReserved(rec.Spec) || slices.ContainsFunc(h.rec.Spec.GetWorlds(), isReserved))
	}
	for number := range s.pool.members.members.from(0) {
		h := s.hostAt(number)
		if visited++; visited > explainStep || h.closed == isLostHost && (slices.ContainsFunc(h.places, isOwn) || awaits(h)) && noted(h) {
			return
		}
	}
}

// whyAwaiting names the roles that a world waits for.
func (s *State) whyAwaiting(w *world) string {
	r, _ := s.roleOf(w.rec)
	return "starts when these roles are live: " + printNames(r.awaitedRoles())
}

// describeMpirun completes the order of a rank.
func describeMpirun(w *world, order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	switch {
	case !order.Exec.GetMpirun():
	case order.Proc.Rank > 0:
		order.Hang = nil // it may never report progress
	default:
		for place := range order.Places {
			from, to := RanksOf(w.rec, place)
			order.MpirunSlots = append(order.MpirunSlots, to-from)
		}
	}
	return order
}

// Suspects is the hosts on which the tasks of an array only fail.
type Suspects struct {
	Hosts []string
	// These say what its tasks do on other hosts. Without either, the program may be at fault.
	RunsElsewhere, CompletedElsewhere bool
	// OnlySinceNs is the time of the first failure if all were on one host; else 0.
	OnlySinceNs int64
}

// suspectsOfArray also looks for a running task, since a bad host can fail all others before the
// first one completes.
func (s *State) suspectsOfArray(j *job) (found Suspects) {
	if found.Hosts = j.suspectHosts(); len(found.Hosts) == 0 {
		return found
	}
	if found.CompletedElsewhere = len(j.rec.TaskHosts.Completed) > 0; len(j.rec.TaskHosts.Failing) == 1 {
		found.OnlySinceNs = nonZero(j.rec.FirstCause.GetAtNs())
	}
	j.roles[0].worlds.Scan(func(_ uint32, w *world) bool {
		_, p, isPlaced := w.places.Min()
		found.RunsElsewhere = isPlaced && !slices.Contains(found.Hosts, s.hostAt(p.Host).name)
		return !found.RunsElsewhere
	})
	return found
}

// avoidedHosts returns the suspects of an array whose tasks do better elsewhere.
func (s *State) avoidedHosts(j *job) []string {
	if found := s.suspectsOfArray(j); found.RunsElsewhere || found.CompletedElsewhere {
		return found.Hosts
	}
	return nil
}

// suspectsOf returns those of the array of a task that has no host.
func (s *State) suspectsOf(w *world) Suspects {
	r, _ := s.roleOf(w.rec)
	if r == nil || w.places.Len() > 0 {
		return Suspects{}
	}
	return s.suspectsOfArray(r.job)
}

// avoiders returns the living arrays that a reader may see, by the hosts that they avoid.
func (s *State) avoiders(r Rights) map[string][]string {
	arrays := map[string][]string{}
	s.jobs.byName.Scan(func(name string, j *job) bool {
		if !j.hasEnded() && r.seesJob(j.rec.Team, j.rec.Generation) {
			for _, host := range s.avoidedHosts(j) {
				arrays[host] = append(arrays[host], name)[:min(len(arrays[host])+1, maxAvoidedBy)]
			}
		}
		return true
	})
	return arrays
}

// DescribeAvoided says why an array avoids some hosts. It continues a sentence about that array.
func DescribeAvoided(hosts []string) string {
	return "avoids " + printNames(hosts) + ", where at least " + plural(FailuresToAvoid, "task") + " have failed and none has completed"
}
