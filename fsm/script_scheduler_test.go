package fsm_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// In a script the scheduler comes to rest after each entry, term and restore. These lines concern
// it, the pool and the version of the rules. A place is written as FIRSTRANK:HOST.
//
//	term version=1        founds the cluster under rules of version 1
//	upgrade               begins a term under the rules of this binary
//	scheduler off | on
//	plan                  prints a plan, and keeps it
//	[stale|foreign] commit  applies that plan
//	obey [host:a …]       hosts follow all their orders, and programs end when they are asked to
//
// Commands, and more options of others:
//
//	place w PLACE … [anew attempt=N number=N] · postpone w [release|give-way]
//	preempt w [PLACE …] [anew victims=v,x]
//	team T [gpus=N max-gpus=N slots=N max-slots=N weight=N]
//	       [default-time=1h max-time=1h reset=F remove]
//	       [cpus-per-gpu=N memory-per-gpu=GIB memory-per-cpu=GIB]
//	allow T USER [gpus=N priority=N for=1h remove]
//	limit w 1h · due all
//	upsert w [gpus=N cpus=N memory=GIB time=1h warn=5m preemptible distinct]
//	upsert w [elastic=MIN:MAX grow-after=1m] · grow w [HOST …]
//	upsert w [may-requeue=yes steps=yes] · requeue w [generation=N]
//	join host:a [cpus=N memory=GIB] · progress w/0 [saved=AGE]
//
// Queries:
//
//	worlds · queue · teams · usage [days|count] · notices host:a

// schedulerLine plays one of these lines; ok is false if it is another one.
func (s *script) schedulerLine(words []string) (printed string, ok bool) {
	switch words[0] {
	case "upgrade":
		version := uint32(fsm.MachineVersion)
		if len(words) > 1 { // as in "upgrade 7"
			version = atou(words[1])
		}
		upgradeTo(s.Machine, version)
	case "scheduler":
		s.off = words[1] == "off"
	case "plan":
		s.plan = s.Plan().Commands
		return s.printPlan(), true
	case "obey":
		return s.obey(words[1:]), true
	case "worlds":
		return s.worlds(), true
	case "queue":
		return s.queue(), true
	case "teams":
		return s.teams(), true
	case "usage":
		return s.usage(strings.Join(words[1:], "")), true
	case "pulls":
		return s.pulls(words[1]), true
	case "notices":
		return s.notices(s.ref(words[1])), true
	default:
		return "", false
	}
	return s.print(s.scheduled(fsm.Applied{})), true
}

// scheduled lets the scheduler come to rest after an entry, and adds its effects. As on a server,
// the answer to the creation of a world waits for that.
func (s *script) scheduled(a fsm.Applied) fsm.Applied {
	if s.off || !s.State.Schedules() {
		return a
	}
	for _, more := range s.Schedule() {
		a.Effects.Ended, a.Effects.Notify = append(a.Effects.Ended, more.Effects.Ended...), append(a.Effects.Notify, more.Effects.Notify...)
	}
	for _, o := range a.Outcomes {
		if u := o.GetUpsertWorld(); u != nil {
			if condition, note := s.State.Pending(u.Generation); condition != nil {
				u.Condition, u.Note = condition, note
			}
		}
	}
	return a
}

func (s *script) obey(hosts []string) (printed string) {
	for {
		var answers []*musterv1.Answer
		pool, _ := s.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
		for _, h := range pool.Hosts {
			if len(hosts) > 0 && !slices.Contains(hosts, "host:"+h.Name) || h.Health != musterv1.Health_HEALTH_ALIVE {
				continue
			}
			for _, o := range s.State.Orders(h.Proc) {
				answers = append(answers, &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirmed(o)}})
				if spawn := o.GetSpawn(); spawn != nil {
					started := &musterv1.Started{Proc: spawn.Proc, Order: o.Id}
					answers = append(answers, &musterv1.Answer{Body: &musterv1.Answer_Started{Started: started}})
				} else if stop := o.GetStopRank(); stop != nil {
					answers = append(answers, exited(stop.Proc, stop.SpawnedBy, &musterv1.Exit{Signal: 15}))
				}
			}
		}
		if len(answers) == 0 {
			return printed
		}
		c := s.Answers(answers...)
		c.Caller = root
		printed += s.print(s.scheduled(s.Append(s.Seal(c))))
	}
}

// schedulerCommand parses one of these commands; nil if it is another one.
func (s *script) schedulerCommand(name string, args []string, o options) proto.Message {
	switch name {
	case "place":
		return s.parsePlace(args, o)
	case "preempt":
		p := &musterv1.Preempt{Place: s.parsePlace(args, o)}
		for _, victim := range list(o["victims"]) {
			p.Victims = append(p.Victims, s.State.Generation(victim))
		}
		return p
	case "grow":
		w, _ := s.State.PoolWorld(s.State.Generation(args[0]))
		g := &musterv1.Grow{Generation: w.Record.Generation, Attempt: w.Record.Attempt, Number: s.State.Number(), Stop: w.Record.Stop}
		for _, host := range args[1:] {
			g.Hosts = append(g.Hosts, s.present["host:"+host].Rank)
		}
		return g
	case "postpone":
		p := s.parsePlace(args[:1], o)
		hosts := slices.Index([]string{"", "release", "give-way"}, strings.Join(args[1:], ""))
		return &musterv1.Postpone{Generation: p.Generation, Attempt: p.Attempt, Hosts: musterv1.Postpone_Hosts(hosts)}
	case "exec":
		return &musterv1.ExecRecord{
			World: args[0], Generation: o.number("generation", 0), Rank: o.given("rank"), Program: o["program"],
			Arguments: uint32(o.number("arguments", 0)), Terminal: o.has("terminal"), Ssh: o.has("ssh"),
		}
	case "requeue":
		return &musterv1.RestartRequest{
			Meta: s.meta(o), World: args[0], Generation: o.number("generation", 0), All: true, Requeue: true, Hold: o.hold(),
		}
	case "defer":
		return s.deferRequest(args[0], o)
	case "limit":
		limit, _ := time.ParseDuration(args[1])
		return &musterv1.SetTimeLimitRequest{Meta: s.meta(o), World: args[0], TimeLimitNs: int64(limit), IncludeWaiting: o.has("waiting")}
	case "priority":
		n, _ := strconv.ParseInt(args[1], 10, 32)
		return &musterv1.SetPriorityRequest{Meta: s.meta(o), Name: args[0], Priority: int32(n), Generation: o.number("generation", 0)}
	case "allow":
		if o.has("remove") {
			return &musterv1.SetTeamRequest{Meta: s.meta(o), Team: args[0], Disallow: args[1]}
		}
		priority, _ := strconv.ParseInt(o["priority"], 10, 32)
		return &musterv1.SetTeamRequest{Meta: s.meta(o), Team: args[0], Allow: &musterv1.SetTeamRequest_Allow{
			User: args[1], MaxGpus: o.given("gpus"), Priority: int32(priority), ForNs: o.duration("for"),
		}}
	case "team":
		q := &musterv1.SetTeamRequest{Meta: s.meta(o), Team: args[0], ResetFields: list(o["reset"]), Remove: o.has("remove")}
		if !q.Remove {
			q.Limits = &musterv1.TeamLimits{
				Gpus: o.given("gpus"), MaxGpus: o.given("max-gpus"), Slots: o.given("slots"), MaxSlots: o.given("max-slots"),
				MaxGpusPerUser: o.given("user-gpus"), MaxSlotsPerUser: o.given("user-slots"),
				Weight: uint32(o.number("weight", 0)), DefaultTimeNs: o.duration("default-time"), MaxTimeNs: o.duration("max-time"),
				DefaultMilliCpusPerGpu:   1000 * uint32(o.number("cpus-per-gpu", 0)),
				DefaultMemoryBytesPerGpu: o.number("memory-per-gpu", 0) << 30, DefaultMemoryBytesPerCpu: o.number("memory-per-cpu", 0) << 30,
			}
		}
		return q
	}
	return nil
}

// given returns a number for a field that may be absent.
func (o options) given(key string) *uint32 {
	if !o.has(key) {
		return nil
	}
	return proto.Uint32(uint32(o.number(key, 0)))
}

func (s *script) parsePlace(args []string, o options) *musterv1.Place {
	w, _ := s.State.PoolWorld(s.State.Generation(args[0]))
	p := &musterv1.Place{
		Generation: s.State.Generation(args[0]), Attempt: uint32(o.number("attempt", uint64(w.Record.GetAttempt()))),
		Number: o.number("number", s.State.Number()), Anew: o.has("anew"),
	}
	for _, place := range args[1:] {
		rank, host, _ := strings.Cut(place, ":")
		first, _ := strconv.ParseUint(rank, 10, 32)
		number := uint32(99) // no host has it
		if h := s.present["host:"+host]; h != nil {
			number = h.Rank
		}
		if p.FirstRanks = append(p.FirstRanks, uint32(first)); host != "" {
			p.Hosts = append(p.Hosts, number)
		}
	}
	return p
}

// askForRoom adds the options that only rules of version 2 know to a spec.
func (o options) askForRoom(spec *musterv1.WorldSpec) {
	spec.TimeLimitNs, spec.Preemptible, spec.DistinctHosts = o.duration("time"), o.has("preemptible"), o.has("distinct")
	spec.RequeueAtLimit, spec.Private = uint32(o.number("requeue", 0)), o.has("private")
	spec.Requeue = o.has("may-requeue")
	if o.has("steps") {
		spec.Exec.Steps = true
	}
	if o.has("gpus") || o.has("cpus") || o.has("memory") {
		spec.Resources = &musterv1.Resources{
			Gpus: o.given("gpus"), MilliCpus: 1000 * uint32(o.number("cpus", 0)), MemoryBytes: o.number("memory", 0) << 30,
		}
	}
	if o.has("all-memory") {
		spec.Resources.AllMemory = true
	}
	if o.has("rates") { // as from an sbatch whose team has no defaults
		spec.Resources.NodeRates = &musterv1.NodeRates{
			LeastCpus: uint32(o.number("cpus", 0)), TakesDefaultCpus: true, TakesDefaultMemory: !o.has("memory"),
		}
	}
	if least, most, ok := strings.Cut(o["elastic"], ":"); ok {
		ends := options{"min": least, "max": most}
		spec.Elastic = &musterv1.Elastic{MinProcs: *ends.given("min"), MaxProcs: *ends.given("max"), GrowAfterNs: o.duration("grow-after")}
	}
	if o.has("warn") {
		spec.Warn = &musterv1.TimeWarning{Signal: 10, BeforeNs: o.duration("warn")}
	}
}

// allDue returns the command for all deadlines that have passed, except those of members.
func (s *script) allDue() *musterv1.Due {
	_, due, _ := s.State.Observe(slices.DeleteFunc(slices.Collect(s.State.Timers()), func(t fsm.Timer) bool { return t.AtNs >= s.ClockNs }))
	return due
}

func (s *script) nameOf(generation uint64) string {
	w, _ := s.State.PoolWorld(generation)
	return w.Record.GetWorld()
}

// printPlan prints the commands of a plan as a script would write them.
func (s *script) printPlan() (text string) {
	printPlace := func(p *musterv1.Place) string {
		words := []string{s.nameOf(p.Generation)}
		for i, first := range p.FirstRanks {
			words = append(words, fmt.Sprintf("%d:%s", first, s.names[p.Hosts[i]]))
		}
		if p.Anew {
			words = append(words, "anew")
		}
		return strings.Join(words, " ")
	}
	for _, c := range s.plan {
		switch c := c.Body.(type) {
		case *musterv1.Command_Place:
			text += "place " + printPlace(c.Place) + "\n"
		case *musterv1.Command_Preempt:
			var victims []string
			for _, generation := range c.Preempt.Victims {
				victims = append(victims, s.nameOf(generation))
			}
			text += fmt.Sprintf("preempt %s victims=%s\n", printPlace(c.Preempt.Place), strings.Join(victims, ","))
		case *musterv1.Command_Grow:
			text += "grow " + s.nameOf(c.Grow.Generation)
			if c.Grow.HasRoomToMove != nil {
				text += fmt.Sprintf(" room-to-move=%t", *c.Grow.HasRoomToMove)
			}
			for _, number := range c.Grow.Hosts {
				text += " " + s.names[number]
			}
			text += "\n"
		case *musterv1.Command_Postpone:
			text += "postpone " + s.nameOf(c.Postpone.Generation) + []string{"", " release", " give-way"}[c.Postpone.Hosts] + "\n"
		}
	}
	return text
}

// worlds prints one line for each living world.
func (s *script) worlds() string {
	var b strings.Builder
	all, _ := s.State.View(&musterv1.ViewRequest{})
	for _, w := range all.Worlds {
		fmt.Fprintf(&b, "%s %s, attempt %d, %d restarts", w.World, fsm.StatusName(w.Condition.Status), w.Attempt, w.Restarts)
		if limit := w.Spec.GetTimeLimitNs(); limit != 0 {
			fmt.Fprintf(&b, ", ran %v of %v", time.Duration(w.TimeUsedNs), time.Duration(limit))
		}
		if w.PreemptedAtNs != 0 {
			fmt.Fprintf(&b, ", preempted by %v", time.Duration(w.PreemptedAtNs))
		}
		alone, _ := s.State.View(&musterv1.ViewRequest{Worlds: []string{w.World}, WithPlaces: true})
		for _, p := range alone.Worlds[0].Places {
			fmt.Fprintf(&b, ", %d-%d on %s", p.FirstRank, p.FirstRank+p.Ranks-1, p.Host)
		}
		if w.Gpus > 0 {
			fmt.Fprintf(&b, ", %d GPUs", w.Gpus)
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (s *script) queue() (text string) {
	r := s.Plan()
	for i := range r.Queue {
		text += fmt.Sprintf("%d %s: %s", i+1, r.Queue[i].Record().World, r.Why(i))
		if startsNs, _ := r.Queue[i].Reservation(); startsNs != 0 {
			text += fmt.Sprintf("; starts by %v", time.Duration(startsNs))
		}
		text += "\n"
	}
	return text
}

func (s *script) teams() (text string) {
	for _, t := range s.State.Teams(fsm.AllRights()) {
		text += printTeam(t)
	}
	return text
}

func printTeam(t *musterv1.TeamView) string {
	limits := strings.Fields(strings.TrimPrefix(fmt.Sprint(t.Limits), "<nil>")) // protobuf varies its spaces
	return fmt.Sprintf("team %q holds %d GPUs and %d slots, limits %v\n", t.Team, t.Gpus, t.Slots, limits)
}

// usage prints the totals, or the days, or only how many days there are.
func (s *script) usage(what string) (text string) {
	r := s.State.Usage(fsm.AllRights(), &musterv1.UsageRequest{}).Answer()
	if what == "count" {
		return fmt.Sprintf("%d days, from day %d to day %d", len(r.Days), r.Days[0].Day, r.Days[len(r.Days)-1].Day)
	}
	ms := func(n uint64) time.Duration { return time.Duration(n) * time.Millisecond }
	for _, u := range map[string][]*musterv1.Usage{"": r.Totals, "days": r.Days}[what] {
		whose := fmt.Sprintf("team %q, owner %q", u.Team, u.Owner)
		if what == "days" {
			whose = fmt.Sprintf("day %d, team %q", u.Day, u.Team)
		}
		text += fmt.Sprintf("%s: GPUs %v, slots %v; lost %v and %v\n", whose, ms(u.GpuMs), ms(u.SlotMs), ms(u.LostGpuMs), ms(u.LostSlotMs))
	}
	return text
}

func (s *script) notices(host *musterv1.ProcRef) (text string) {
	for _, n := range s.State.Notices(host).GetRuns() {
		for rank, orders := range s.Spawns {
			if slices.Contains(orders, n.Order) {
				text += s.place(rank.Ref(0)) + ":"
			}
		}
		if n.Preempted {
			text += fmt.Sprintf(" preempted in %v", time.Duration(n.PreemptedInNs))
		}
		if n.Warning != 0 {
			text += fmt.Sprintf(" signal %d, warning %d", n.WarnSignal, n.Warning)
		}
		text += "\n"
	}
	return text
}

// upgrade lets all nodes register with this binary, and begins a term under its rules.
func upgrade(m *fsmtest.Machine) { upgradeTo(m, fsm.MachineVersion) }

func upgradeTo(m *fsmtest.Machine, version uint32) {
	m.Append(m.Seal(nodeStart(1, 0, version), nodeStart(2, 0, version), nodeStart(3, 0, version)))
	t := fsmtest.TermStart(nil)
	t.Voters = []string{serverID(1, 0), serverID(2, 0), serverID(3, 0)}
	m.StartTerm(t)
}
