package scheduler

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A world is impossible if it would not fit even if all hosts were idle and open, and had all their
// GPUs. No wait helps it, so that is its explanation, whatever else it waits for.
//
// The explanation ends with flags that would fit. adviseFlags cuts the request down in this order,
// and names the flags only if the open hosts could run the result:
//
//  1. It drops a label that no host has together with the others.
//  2. It cuts the GPUs, processors and memory of a rank to the most that a host has.
//  3. It cuts the ranks of a place, and then all ranks.
//
// Tests: TestImpossible_*.

// misfit is whether a world is impossible.
type misfit struct {
	isImpossible bool
	advice       string // such as "with --gpus 2"; may be empty
}

// WhyImpossible explains why no host could ever run the world at an index of the queue, or returns
// "" if one could. hasAdvice is true if the text says what would fit instead.
func (r *Result) WhyImpossible(i int) (text string, hasAdvice bool) {
	text, hasAdvice = r.explain(i).impossible()
	return r.Queue[i].withOwnName(text), hasAdvice
}

func (r *Result) composeImpossible(i int) (text string, hasAdvice bool) {
	why := r.Queue[i].reason
	if why == nil || why.together == nil {
		return r.whyImpossible(r.Queue[i].world)
	}
	t := why.together
	t.misfitOnce.Do(func() { t.misfit = r.whyGangIsImpossible(t.w) })
	return t.misfit, t.misfit != ""
}

// WhyRoleCannotRun is WhyImpossible for a replica of a role that is not in the queue yet.
func (r *Result) WhyRoleCannotRun(role fsm.FutureRole) string {
	r = r.withPass()
	if r.pass == nil || len(r.pass.nodes) == 0 { // hosts may well join before the role starts
		return ""
	}
	text, _ := r.whyImpossible(newUnplaced(role.Record, nil, r.pass.settings))
	return withoutReference(text)
}

// withPass returns r, or a Result with a pass over its hosts if the plan did not need a pass.
func (r *Result) withPass() *Result {
	if r.hosts == nil {
		return r
	}
	r.idleOnce.Do(func() { r.idle = &Result{NowNs: r.NowNs, pass: newPass(r.hosts, r.NowNs)} })
	return r.idle
}

func (r *Result) whyImpossible(w *world) (text string, hasAdvice bool) {
	m := r.misfitOf(w)
	switch {
	case !m.isImpossible:
		return "", false
	case len(w.Record.HostsWithoutUser) > 0: // the other hosts may well refuse a smaller world too
		return fmt.Sprintf("too few hosts can run programs as the Unix user %s: %s refused it; ask an operator to check that account",
			w.Record.UnixUser, plural(len(w.Record.HostsWithoutUser), "host")), false
	case m.advice == "":
		return r.whyNever(w), false
	}
	return withoutReference(r.whyNever(w)) + "; it would fit " + m.advice, true
}

// whyGangIsImpossible explains why a member, or all members together, could never run. It returns
// "" if they could.
func (r *Result) whyGangIsImpossible(w *world) string {
	prefix := fmt.Sprintf("%d replicas start together: ", len(w.gang.members))
	for _, members := range w.gang.groups {
		if text, _ := r.whyImpossible(members[0]); text != "" {
			return fmt.Sprintf("%s%s cannot run: %s", prefix, members[0].Record.World, text)
		}
		if !r.fitsAlone(members[0]) { // it waits for a closed or a reserved host
			return ""
		}
	}
	if r.fitsAlone(w) || r.outOfServiceFor(w.gang) != "" {
		return ""
	}
	return prefix + r.whyNoRoom(w, &reason{kind: lacksRoom})
}

// misfitOf returns whether a waiting world is impossible.
func (r *Result) misfitOf(w *world) misfit {
	// A world with some hosts has fitted before, unless it has since learned that hosts lack its user.
	wasRefused := len(w.Record.HostsWithoutUser) > 0 && w.Record.Spec.Elastic == nil
	hasFitted := len(w.Places) > 0 && !wasRefused
	if w.onlyReserved || hasFitted || len(w.lacking) > 0 || w.hasLateHosts() { // those have better explanations
		return misfit{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// The advice names an elastic size and devices, which the kind of a world leaves out.
	spec := w.Record.Spec
	isShared := w.isPlain() && spec.Elastic == nil && spec.Exec.GetDevicesPerProc() == 0
	if known, isKnown := r.misfits[r.pass.kindOf(w)]; isKnown && isShared {
		return known
	}
	var m misfit
	if p := r.pass; !p.fitsIn(w, idleView) && !p.fitsInAllHosts(w) {
		m = misfit{isImpossible: true, advice: p.adviseFlags(w)}
	}
	if isShared {
		if r.misfits == nil {
			r.misfits = map[kindKey]misfit{}
		}
		r.misfits[r.pass.kindOf(w)] = m
	}
	return m
}

// outOfServiceFor returns outOfService for the first member of g that has such hosts.
func (r *Result) outOfServiceFor(g *gang) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, members := range g.groups {
		if text := r.pass.outOfService(members[0]); text != "" {
			return text
		}
	}
	return ""
}

// fitsInAllHosts reports whether w would fit if all hosts were idle and open, with all their GPUs.
func (p *pass) fitsInAllHosts(w *world) bool {
	q := search{w: w, restraints: unrestrained, room: offeredView}
	for _, n := range p.labelled(w) {
		if value, suits := w.suits(n); suits && !n.reserved {
			q.hosts = append(q.hosts, feasibleHost{n, p.valueOf(value)})
		}
	}
	return p.fits(q)
}

// smallerWorld is a copy of an impossible world that adviseFlags cuts down.
type smallerWorld struct {
	p   *pass
	rec *musterv1.WorldRecord
	// with and without are the flags that differ from those of the original.
	with, without []string
}

func (s *smallerWorld) world() *world { return newUnplaced(s.rec, nil, s.p.settings) }

func (s *smallerWorld) hosts() []feasibleHost { return s.p.choiceOf(s.world()).all }

func (s *smallerWorld) fitsWith(ranks int) bool {
	s.rec.Spec.Shape = &musterv1.Shape{Dims: []uint32{uint32(ranks)}}
	return s.p.fitsIn(s.world(), idleView)
}

// adviseFlags returns flags with which w would fit in idle hosts; "" if it finds none.
func (p *pass) adviseFlags(w *world) string {
	s := &smallerWorld{p: p, rec: proto.CloneOf(w.Record)}
	s.rec.FirstRanks = nil
	s.rec.Spec.Elastic = nil
	s.dropLabels()
	if len(s.hosts()) == 0 {
		return ""
	}
	s.cutRank()
	s.cutPlaces()

	// Both ends of an elastic range are multiples of the ranks of a place.
	asked, step, elastic := int(fsm.Size(w.Record.Spec)), 1, w.Record.Spec.Elastic
	if elastic != nil {
		step = max(int(s.rec.Spec.ProcsPerHost), 1)
	}
	ranks := step * greatest(asked/step, func(n int) bool { return s.fitsWith(n * step) })
	switch most := int(elastic.GetMaxProcs()); {
	case ranks == 0:
		return ""
	case elastic != nil && (ranks < asked || most%step != 0):
		s.with = append(s.with, fmt.Sprintf("--procs %d:%d", ranks, most/step*step))
	case ranks < asked:
		s.with = append(s.with, fmt.Sprint("--procs ", ranks))
	}
	var parts []string
	if len(s.with) > 0 {
		parts = append(parts, "with "+strings.Join(s.with, " "))
	}
	if len(s.without) > 0 {
		parts = append(parts, "without "+strings.Join(s.without, " "))
	}
	return strings.Join(parts, " and ") + s.adviseMoreRanks(w)
}

// dropLabels keeps each label of --on and --same only if a host has it and those before it.
func (s *smallerWorld) dropLabels() {
	spec := s.rec.Spec
	on, same := spec.On, spec.Same
	spec.On, spec.Same = nil, ""
	for _, label := range on {
		spec.On = append(spec.On, label)
		if len(s.hosts()) == 0 {
			spec.On = spec.On[:len(spec.On)-1]
			s.without = append(s.without, "--on "+label.Key+"="+label.Value)
		}
	}
	spec.Same = same
	if same != "" && len(s.hosts()) == 0 {
		spec.Same = ""
		s.without = append(s.without, "--same "+same)
	}
}

// cutRank cuts each resource of a rank to the most that a host has, among the hosts that have
// enough of the resources before it.
func (s *smallerWorld) cutRank() {
	spec, each, hosts := s.rec.Spec, s.world().demand.Each, slices.Clone(s.hosts())
	cut := func(amountOf func(fsm.Room) int64) (amount int64, isCut bool) {
		for _, h := range hosts {
			amount = max(amount, min(amountOf(h.size), amountOf(each)))
		}
		hosts = slices.DeleteFunc(hosts, func(h feasibleHost) bool { return amountOf(h.size) < amount })
		return amount, amount < amountOf(each)
	}
	if gpus, isCut := cut(func(r fsm.Room) int64 { return r.GPUs }); isCut && spec.Exec.GetDevicesPerProc() > 0 {
		spec.Exec.DevicesPerProc = uint32(gpus)
		s.noteAmount("--devices", gpus, fmt.Sprint(gpus))
	} else if isCut {
		spec.Resources.Gpus = new(uint32(gpus))
		s.with = append(s.with, fmt.Sprint("--gpus ", gpus))
	}
	if milli, isCut := cut(func(r fsm.Room) int64 { return r.MilliCPUs }); isCut {
		spec.Resources.MilliCpus = uint32(milli)
		s.noteAmount("--cpus", milli, strconv.FormatFloat(float64(milli)/1000, 'f', -1, 64))
	}
	if bytes, isCut := cut(func(r fsm.Room) int64 { return r.Memory }); isCut {
		shift, unit := 30, "G"
		if bytes < 1<<30 {
			shift, unit = 20, "M"
		}
		spec.Resources.MemoryBytes = uint64(bytes >> shift << shift)
		s.noteAmount("--memory", bytes>>shift, fmt.Sprint(bytes>>shift, unit))
	}
}

// noteAmount advises a value for a flag, or to drop the flag if its amount is 0.
func (s *smallerWorld) noteAmount(flag string, amount int64, value string) {
	if amount == 0 {
		s.without = append(s.without, flag)
	} else {
		s.with = append(s.with, flag+" "+value)
	}
}

// cutPlaces cuts the ranks of a place to the most that a host can run, if the user has given them.
func (s *smallerWorld) cutPlaces() {
	w, most := s.world(), 0
	for _, h := range s.hosts() {
		most = max(most, unrestrained.ranksIn(w, h.node, h.size))
	}
	if most > 0 && most < int(w.perHost) {
		s.rec.Spec.ProcsPerHost = uint32(most)
		s.with = append(s.with, fmt.Sprint("--procs-per-host ", most))
	}
}

// adviseMoreRanks returns further advice if only the GPUs of a rank were cut, and more ranks could
// have as many GPUs as the original w; else "".
func (s *smallerWorld) adviseMoreRanks(w *world) string {
	gpus, all := s.world().demand.Each.GPUs, w.need().GPUs
	onlyGPUsAreCut := len(s.with) == 1 && gpus > 0 && gpus < w.demand.Each.GPUs
	if !onlyGPUsAreCut || w.Record.Spec.Elastic != nil || all%gpus != 0 {
		return ""
	}
	ranks := int(all / gpus)
	if s.p.countRanks(search{w: s.world(), hosts: s.hosts(), room: idleView}) < ranks || !s.fitsWith(ranks) {
		return ""
	}
	return fmt.Sprintf(", and --procs %d then gives it all %d GPUs", ranks, all)
}
