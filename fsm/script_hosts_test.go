package fsm_test

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// hostCommand parses the commands that command does not know: those of hosts and operators.
func (s *script) hostCommand(name string, args []string, o options) (*musterv1.Command, error) {
	switch name {
	case "started", "exited":
		order := s.order(args[0], strings.Join(args[1:], ""))
		started := &musterv1.Started{Proc: s.ref(args[0] + "@0"), Order: order, Capped: o.ulimits(), LogFileError: o["unwritten"]}
		started.PausedNs = o.duration("paused")
		if o.has("unwritten-errors") {
			started.LogFileError = "standard error: " + o["unwritten-errors"]
		}
		a := &musterv1.Answer{Body: &musterv1.Answer_Started{Started: started}}
		if name == "exited" {
			a.Body = &musterv1.Answer_Exited{Exited: &musterv1.Exited{Proc: s.ref(args[0] + "@0"), Order: order, Exit: &musterv1.Exit{
				Code: uint32(o.number("code", 0)), Signal: uint32(o.number("signal", 0)),
				Failure: strings.ReplaceAll(o["failure"], "_", " "), LastLines: strings.ReplaceAll(o["lines"], "_", " "),
				Unfit: o.has("unfit"), Unwell: o.has("unwell"), Lost: o.has("hostfault"), NoUser: o.has("nouser"), Ordered: o.has("ordered"),
				HostIsLate:     o.has("hostlate"),
				RegistryFailed: o.has("registry"), Cancelled: o.has("cancelled"), ByCaller: o.has("caller"),
				OutOfMemory: o.has("oom"),
			}}}
			if o.has("peak") { // in MiB
				a.GetExited().Exit.Usage = &musterv1.RankUsage{PeakMemoryBytes: o.number("peak", 0) << 20}
			}
		}
		answers := s.Answers(a)
		if o.has("by") {
			a.Host = s.ref(o["by"])
		}
		return answers, nil
	case "verdict", "slow":
		return s.finding(name, args[0], o), nil
	case "progress":
		ref := s.ref(args[0] + "@0")
		p := &musterv1.RankProgress{
			Proc: ref, Order: s.order(args[0], ""), Step: o.number("step", 0), Phase: o["phase"], AgeNs: o.duration("age"), StepTimeNs: o.duration("each"),
			Unreadable: strings.ReplaceAll(o["unreadable"], "_", " "), NoStepNs: o.duration("nostep"), Times: runTimes(o),
			NearsTimeout: o.has("nearstimeout"),
		}
		if o.has("saved") {
			p.SavedAgeNs = proto.Int64(o.duration("saved"))
		}
		if o.has("stall") {
			p.Stall = &musterv1.Stall{Blocked: o["stall"] == "blocked", Stack: "state " + o["stall"]}
		}
		return s.Answers(&musterv1.Answer{Body: &musterv1.Answer_Progress{Progress: &musterv1.ProgressReport{
			Host: s.State.HostOf(ref), Ranks: []*musterv1.RankProgress{p},
		}}}), nil
	case "undeliverable":
		u := &musterv1.Undeliverable{}
		for _, order := range s.State.Orders(s.ref(args[0])) {
			u.Orders = append(u.Orders, &musterv1.OverdueOrder{Proc: order.Proc, Order: order.Id})
			break
		}
		return &musterv1.Command{Body: &musterv1.Command_Undeliverable{Undeliverable: u}}, nil
	case "cordon", "drain", "open", "remove-host":
		state := map[string]musterv1.Scheduling_State{"cordon": musterv1.Scheduling_STATE_CORDONED, "drain": musterv1.Scheduling_STATE_DRAINING}[name]
		q := &musterv1.ScheduleHostRequest{
			Meta: s.meta(o), Host: args[0], State: state, Reason: o["reason"], ProcTimeoutNs: o.duration("timeout"), ByNs: o.duration("in"),
			Gpus: list(o["gpus"]), Backfill: o.has("backfill"), IsOff: o.has("off"), StopAll: o.has("all"), Remove: name == "remove-host",
		}
		if strings.Contains(q.Host, ",") {
			q.Host, q.Hosts = "", list(q.Host)
		}
		caller := &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: o["by"]}
		return &musterv1.Command{Caller: caller, Body: &musterv1.Command_ScheduleHost{ScheduleHost: q}}, nil
	case "restart":
		q := &musterv1.RestartRequest{Meta: s.meta(o), World: args[0]}
		if o.has("exec") {
			q.Exec = &musterv1.Exec{Program: o["exec"], MasterPort: 7000, SignalTo: signalTo(o)}
			q.Exec.Mpi = mpiOption(o)
			q.Exec.Steps = o.has("steps")
			q.Merge, q.UnsetVariables, q.ResetFields = o.has("merge"), list(o["unset"]), list(o["reset"])
			for _, name := range list(o["env"]) {
				q.Exec.Variables = append(q.Exec.Variables, &musterv1.Label{Key: name, Value: o["exec"]})
			}
		}
		for _, a := range args[1:] {
			rank, err := strconv.ParseUint(a, 10, 32)
			if q.All = a == "all"; !q.All && err != nil {
				return nil, err
			}
			if !q.All {
				q.Ranks = append(q.Ranks, uint32(rank))
			}
		}
		return &musterv1.Command{Body: &musterv1.Command_Restart{Restart: q}}, nil
	case "set":
		q := &musterv1.SetRequest{Meta: s.meta(o)}
		for _, a := range args {
			name, text, _ := strings.Cut(a, ":")
			if kind, _ := fsm.KindOfSetting(name); kind == fsm.SettingURL {
				q.Changes = append(q.Changes, &musterv1.SettingChange{Name: name, Text: text})
				continue
			} else if kind == fsm.SettingChoice || kind == fsm.SettingKeys {
				q.Changes = append(q.Changes, &musterv1.SettingChange{Name: name, List: text})
				continue
			}
			value, err := strconv.ParseInt(text, 10, 64)
			if d, bad := time.ParseDuration(text); bad == nil {
				value, err = int64(d), nil
			}
			if err != nil {
				return nil, err
			}
			q.Changes = append(q.Changes, &musterv1.SettingChange{Name: name, Value: value})
		}
		return &musterv1.Command{Body: &musterv1.Command_Set{Set: q}}, nil
	case "release":
		return &musterv1.Command{Body: &musterv1.Command_ReleaseAlarm{ReleaseAlarm: &musterv1.ReleaseAlarmRequest{Meta: s.meta(o)}}}, nil
	case "brake":
		var silent, agents uint32
		if _, err := fmt.Sscanf(args[1], "%d/%d", &silent, &agents); err != nil {
			return nil, err
		}
		to := map[string]musterv1.Brake_State{"on": musterv1.Brake_STATE_ON, "off": musterv1.Brake_STATE_RELEASED, "arm": musterv1.Brake_STATE_UNSPECIFIED}[args[0]]
		return &musterv1.Command{Body: &musterv1.Command_Brake{Brake: &musterv1.BrakeChange{To: to, Silent: silent, Agents: agents}}}, nil
	case "notified":
		position, err := strconv.ParseUint(args[0], 10, 64)
		return &musterv1.Command{Body: &musterv1.Command_Notified{Notified: &musterv1.Notified{Generation: o.number("of", 0), Position: position}}}, err
	case "delete":
		return &musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldRequest{Meta: s.meta(o), World: args[0]}}}, nil
	case "start":
		return &musterv1.Command{Body: &musterv1.Command_Start{Start: &musterv1.StartRequest{Meta: s.meta(o), ExecutionId: args[0]}}}, nil
	}
	return nil, fmt.Errorf("unknown command %q", name)
}

// hello parses a hello. Hosts also list the runs that they have.
func (s *script) hello(args []string, o options) *musterv1.Hello {
	h := &musterv1.Hello{Epoch: o.number("epoch", s.State.Epoch())}
	for _, a := range args {
		m := s.Member(s.ref(a))
		m.HighestOrder, m.Features = o.number("order", 0), list(o["features"])
		m.Unwell, m.Address = strings.ReplaceAll(o["why"], "_", " "), o["address"]
		m.MilliCpus, m.MemoryBytes = 1000*uint32(o.number("cpus", 0)), o.number("memory", 0)<<30
		if o.has("unextended") {
			m.EndedExtension = s.State.ExtensionOf(m.Proc.Rank)
		}
		if o.has("nonce") {
			m.Nonce = nonce(o["nonce"])
		}
		for _, one := range list(o["held"]) {
			parts := append(strings.Split(one, ":"), "", "")
			run := &musterv1.HeldRank{Proc: s.ref(parts[0] + "@0"), Order: s.order(parts[0], parts[1]), Started: !o.has("starting"), MasterPort: uint32(o.number("port", 0))}
			if code, err := strconv.ParseUint(parts[2], 10, 32); err == nil {
				run.Exit = &musterv1.Exit{Code: uint32(code)}
			}
			h.Ranks, m.Held = append(h.Ranks, run), append(m.Held, run.Order)
			m.HighestOrder = max(m.HighestOrder, run.Order)
		}
		h.Members = append(h.Members, m)
	}
	return h
}

// hosts lists the hosts.
func (s *script) hosts() string {
	r, err := s.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	if err != nil {
		return err.Error()
	}
	var b strings.Builder
	for _, h := range r.Hosts {
		fmt.Fprintf(&b, "%d %s %s, %s, %d of %d slots", h.Proc.Rank, h.Name, fsm.HealthName(h.Health), fsm.SchedulingName(h.Scheduling.GetState()),
			h.UsedSlots, h.Spec.Slots)
		for _, p := range h.Places {
			fmt.Fprintf(&b, ", %s/%d-%d %v", p.World, p.FirstRank, p.FirstRank+p.Ranks-1, p.Devices)
		}
		if reason := h.Scheduling.GetReason() + h.Cause; reason != "" {
			b.WriteString(": " + reason)
		}
		if cordon := h.Scheduling.GetCordon(); cordon != nil {
			b.WriteString("; cordoned: " + cordon.Reason)
		}
		if h.Unwell != "" {
			b.WriteString("; set aside: " + h.Unwell)
		}
		for _, f := range h.Failures {
			fmt.Fprintf(&b, "; %s failed: %s", f.World, f.Text)
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (s *script) printOrder(o *musterv1.Order) string {
	switch w := o.What.(type) {
	case *musterv1.Order_Spawn:
		devices := ""
		if len(w.Spawn.Devices) > 0 {
			devices = fmt.Sprint(", devices ", w.Spawn.Devices)
		}
		if w.Spawn.OnlyDevices {
			devices += ", no other GPU"
		}
		if w.Spawn.MissesGpus {
			devices += ", misses GPUs"
		}
		return fmt.Sprintf("start %s of %d, local rank %d of %d, place %d of %d%s, meet at %s:%d", s.printRef(w.Spawn.Proc), w.Spawn.WorldSize,
			w.Spawn.LocalRank, w.Spawn.LocalWorldSize, w.Spawn.Place, w.Spawn.Places, devices, w.Spawn.MasterAddress, w.Spawn.MasterPort)
	case *musterv1.Order_StopRank:
		return fmt.Sprintf("end %s, started by order %d, %v, %s", s.printRef(w.StopRank.Proc), w.StopRank.SpawnedBy,
			time.Duration(w.StopRank.ProcTimeoutNs), w.StopRank.Reason)
	}
	stop := o.GetStop()
	text := fmt.Sprintf("stop, operation %d, %v, %s", stop.Operation, time.Duration(stop.ProcTimeoutNs), stop.Reason)
	if stop.LogEnding != "" {
		text += "; its log ends with: " + stop.LogEnding
	}
	return text
}

func (s *script) explain(name string) string {
	world, _, oneRank := strings.Cut(name, "/")
	r, _ := s.State.Explain(fsm.AllRights(), &musterv1.ExplainRequest{World: world, Rank: s.ref(name + "@0").Rank, OneRank: oneRank})
	if r == nil {
		return "unknown"
	}
	var b strings.Builder
	if c := r.World.FirstCause; c != nil {
		fmt.Fprintf(&b, "first cause: rank %d on %s, %s\n", c.Rank, c.Machine, c.Text)
	}
	if r.MissingCount > 0 {
		fmt.Fprintf(&b, "missing: %d ranks", r.MissingCount)
		for rank := range id.Ranks(r.Missing) {
			fmt.Fprintf(&b, " %d", rank)
		}
		b.WriteString("\n")
	}
	if r.MissingPlaces > 0 {
		fmt.Fprintf(&b, "%d of %d places have no host\n", r.MissingPlaces, r.Places)
	}
	for _, p := range r.Procs {
		b.WriteString(strings.TrimLeft(s.printProc(p), " "))
	}
	for _, o := range r.Orders {
		fmt.Fprintf(&b, "due: order %d to %s: %s, for %v\n", o.Id, s.place(o.To), o.What, time.Duration(o.AgeNs))
	}
	for _, n := range r.Next {
		fmt.Fprintf(&b, "next: at %v %s\n", time.Duration(n.AtNs), n.What)
	}
	for _, n := range r.Notes {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	return b.String()
}

// ulimits returns the limit of the option files; nil without it.
func (o options) ulimits() *musterv1.Ulimits {
	if !o.has("files") {
		return nil
	}
	return &musterv1.Ulimits{OpenFiles: new(uint64(o.number("files", 0)))}
}
