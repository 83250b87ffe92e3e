package fsm_test

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// flags are the words that stand for themselves among the options.
var flags = []string{
	"takeover", "resumes", "rename", "replace", "exec", "keep", "stops", "run", "held", "reserved", "unfit", "unwell", "hostfault", "again",
	"steps", "preemptible", "distinct", "anew", "remove", "nouser", "hostlate", "nounix", "environment", "starting", "labels-only", "merge", "ordered",
}

// options are the key=value words of a command, and its flags, which have no value.
type options map[string]string

func split(words []string) (plain []string, o options) {
	o = options{}
	for _, w := range words {
		key, value, found := strings.Cut(w, "=")
		if found || slices.Contains(flags, w) {
			o[key] = value
		} else {
			plain = append(plain, w)
		}
	}
	return plain, o
}

func (o options) number(key string, otherwise uint64) uint64 {
	if n, err := strconv.ParseUint(o[key], 10, 64); err == nil {
		return n
	}
	return otherwise
}

func (o options) duration(key string) int64 {
	d, _ := time.ParseDuration(o[key])
	return int64(d)
}

func (o options) has(key string) bool { _, ok := o[key]; return ok }

func (s *script) command(words []string) (*musterv1.Command, error) {
	args, o := split(words[1:])
	switch words[0] {
	case "tick":
		return &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{Paused: slices.Contains(args, "paused"), Stopping: slices.Contains(args, "stopping")}}}, nil
	case "join":
		return &musterv1.Command{Body: &musterv1.Command_Join{Join: s.join(args[0], o)}}, nil
	case "leave":
		leave := s.Leave(s.ref(args[0]))
		if o.has("nonce") {
			leave.GetLeave().Nonce = nonce(o["nonce"])
		}
		return leave, nil
	case "upsert":
		return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: s.upsert(args[0], o)}}, nil
	case "report":
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: s.report(args, o)}}, nil
	case "fail":
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{{
			Proc: s.ref(args[0]), HeldOrder: s.optional(o, "held", args[0]), FailedActors: []*musterv1.FailedActor{{Actor: args[1], Cause: strings.Join(args[2:], " ")}},
		}}}}}, nil
	case "recover":
		report := &musterv1.ProcReport{Proc: s.ref(args[0]), HeldOrder: s.optional(o, "held", args[0])}
		for _, actor := range args[1:] {
			report.RecoveredActors = append(report.RecoveredActors, &musterv1.FailedActor{Actor: actor})
		}
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{report}}}}, nil
	case "actors": // all failed actors of a member, each as name:cause
		report := &musterv1.ProcReport{Proc: s.ref(args[0]), HeldOrder: s.optional(o, "held", args[0]), ListsAllFailed: true}
		for _, failure := range args[1:] {
			actor, cause, _ := strings.Cut(failure, ":")
			report.FailedActors = append(report.FailedActors, &musterv1.FailedActor{Actor: actor, Cause: cause})
		}
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{report}}}}, nil
	case "says":
		health := musterv1.Health(musterv1.Health_value["HEALTH_"+strings.ToUpper(args[1])])
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{{
			Proc: s.ref(args[0]), Health: health, Cause: strings.Join(args[2:], " "),
		}}}}}, nil
	case "hello":
		return &musterv1.Command{Body: &musterv1.Command_Hello{Hello: s.hello(args, o)}}, nil
	case "confirm":
		return s.Answers(&musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: s.confirm(args, uint32(o.number("port", 0)))}}), nil
	case "fetched":
		return s.fetched(args, o), nil
	case "expire":
		e := &musterv1.Expire{}
		for _, a := range args {
			e.Procs = append(e.Procs, s.ref(a))
		}
		return &musterv1.Command{Body: &musterv1.Command_Expire{Expire: e}}, nil
	case "due":
		return s.due(args)
	case "stop":
		return &musterv1.Command{Body: &musterv1.Command_Stop{Stop: s.stop(args, o)}}, nil
	case "stopresult":
		n := s.operation(args[1:])
		return s.Answers(&musterv1.Answer{Body: &musterv1.Answer_StopResult{StopResult: &musterv1.StopResult{
			Proc: s.ref(args[0]), Operation: n, ActorsStopped: 1,
		}}}), nil
	}
	if q := s.jobCommand(words); q != nil {
		return commandOf(nil, q), nil
	}
	if q := s.schedulerCommand(words[0], args, o); q != nil {
		return commandOf(nil, q), nil
	}
	c, err := s.hostCommand(words[0], args, o)
	if q := c.GetRestart(); q != nil {
		addRestartOptions(q, o)
	}
	return c, err
}

// addRestartOptions adds the options of a restart that need rules of version 4.
func addRestartOptions(q *musterv1.RestartRequest, o options) {
	if o.has("resume") {
		q.Resume = &musterv1.RestartRequest_Resume{FreshTime: o["resume"] == "fresh"}
	}
	if q.Exec != nil {
		q.Exec.Image = o.image()
		q.Exec.NoTorchrun = o.has("no-torchrun")
	}
}

// confirm confirms all orders of a member, or those up to a number.
func (s *script) confirm(args []string, port uint32) *musterv1.Confirm {
	c := &musterv1.Confirm{Proc: s.ref(args[0])}
	if len(args) > 1 {
		c.HighestOrder, _ = strconv.ParseUint(args[1], 10, 64)
	}
	for _, order := range s.State.Orders(c.Proc) {
		if len(args) == 1 {
			c.HighestOrder = order.Id
		}
		if spawn := order.GetSpawn(); spawn != nil && spawn.MasterPort == 0 && port != 0 && order.Id <= c.HighestOrder {
			c.MasterPorts = append(c.MasterPorts, &musterv1.MasterPort{World: spawn.Proc.World, Order: order.Id, Port: port})
		}
	}
	return c
}

// order returns a spawn order of a rank: the n-th, or with an empty text the latest.
func (s *script) order(rank, n string) uint64 {
	orders := s.Spawns[id.SeatOf(s.ref(rank+"@0"))]
	if len(orders) == 0 {
		return 0
	}
	i, err := strconv.Atoi(n)
	switch {
	case err != nil:
		return orders[len(orders)-1]
	case i > len(orders):
		return uint64(i)
	}
	return orders[i-1]
}

// optional returns the spawn order of an option; 0 without that option.
func (s *script) optional(o options, key, rank string) uint64 {
	if !o.has(key) {
		return 0
	}
	return s.order(rank, o[key])
}

// operation returns the stop operation that the arguments name, or the latest.
func (s *script) operation(args []string) uint64 {
	if len(args) > 0 {
		n, _ := strconv.ParseUint(args[0], 10, 64)
		return n
	}
	for n := s.State.Number(); n > 0; n-- {
		if s.State.ViewStop(fsm.AllRights(), &musterv1.ViewStopRequest{Operation: n}) != nil {
			return n
		}
	}
	return 0
}

func (s *script) join(name string, o options) *musterv1.JoinRequest {
	p := s.ref(name + "@0")
	s.nonces++
	j := &musterv1.JoinRequest{
		World: p.World, Role: p.Role, Rank: p.Rank, Key: "m1", Machine: "m1", Nonce: []byte(fmt.Sprintf("nonce-%010d", s.nonces)),
		Issued: o.number("issued", s.State.Number()), TakeOver: o.has("takeover"), HolderGoneNs: o.duration("gone"), Address: o["address"],
	}
	j.Generation, j.Epoch = o.number("generation", 0), o.number("epoch", 0)
	if o.has("run") {
		j.Pass = s.Passes[s.order(name, o["run"])]
	}
	if o.has("key") {
		j.Key, j.Machine = o["key"], o["key"]
	}
	if host, ok := strings.CutPrefix(name, "host:"); ok {
		j.Rank, j.Machine, j.Key, j.Resumes = 0, host, cmp.Or(o["key"], host), o.has("resumes")
		j.FormerGpus = uint32(o.number("former-gpus", 0))
		j.Labels, j.Rename = labels(o["label"]), o.has("rename")
		j.Host = &musterv1.HostSpec{Slots: uint32(o.number("slots", 8)), Devices: list(o["devices"]), Features: list(o["features"])}
		j.Host.MilliCpus, j.Host.MemoryBytes = 1000*uint32(o.number("cpus", 0)), o.number("memory", 0)<<30
		for _, world := range list(o["only"]) {
			j.Host.Worlds = append(j.Host.Worlds, &musterv1.ReservedWorld{World: world})
		}
	}
	if o.has("nonce") {
		j.Nonce = nonce(o["nonce"])
	}
	switch o["mode"] {
	case "detached":
		j.Mode = musterv1.Mode_MODE_DETACHED
	case "managing":
		j.Mode = musterv1.Mode_MODE_MANAGING_SYSTEM
	}
	return j
}

// list splits a text at commas; an empty one has no parts.
func list(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(text, ",")
}

// labels parses labels such as rack:b,gpu:h100.
func labels(text string) []*musterv1.Label {
	var all []*musterv1.Label
	for _, one := range list(text) {
		key, value, _ := strings.Cut(one, ":")
		all = append(all, &musterv1.Label{Key: key, Value: value})
	}
	return all
}

func mpiOption(o options) *bool {
	if !o.has("mpi") {
		return nil
	}
	return new(o["mpi"] != "false")
}

func signalTo(o options) musterv1.Exec_SignalTo {
	return musterv1.Exec_SignalTo(musterv1.Exec_SignalTo_value["SIGNAL_TO_"+strings.ToUpper(o["signal-to"])])
}

func nonce(name string) []byte { return fmt.Appendf(nil, "%16s", name) }

func (s *script) meta(o options) *musterv1.RequestMeta {
	s.ids++
	name := fmt.Sprint("request-", s.ids)
	if o.has("id") {
		name = o["id"]
	}
	return &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16s", name)), Issued: o.number("issued", s.State.Number())}
}

func (s *script) upsert(name string, o options) *musterv1.UpsertWorldRequest {
	shape := &musterv1.Shape{Open: o["shape"] == "open"}
	for _, d := range strings.Split(o["shape"], ",") {
		if n, err := strconv.ParseUint(d, 10, 32); err == nil {
			shape.Dims = append(shape.Dims, uint32(n))
		}
	}
	u := &musterv1.UpsertWorldRequest{
		Meta: s.meta(o), ReplaceEnded: o.has("replace"), Again: o.has("again"), LabelRevision: o.number("revision", 0),
		LabelsOnly: o.has("labels-only"), Numbered: o.has("with-number"), NumberIfTaken: o.has("short"), Submitter: o["by"],
		Spec: &musterv1.WorldSpec{World: name, Shape: shape, ProcsPerHost: uint32(o.number("per", 8))}, Deferral: s.deferral(o),
	}
	u.Spec.Notify, u.Spec.Needs = o["notify"], list(o["needs"])
	if o.has("mail") {
		u.Spec.Mail = &musterv1.Mail{To: list(o["mail-to"])}
		for _, name := range list(o["mail"]) {
			u.Spec.Mail.Occasions = append(u.Spec.Mail.Occasions, musterv1.Mail_Occasion(musterv1.Mail_Occasion_value["OCCASION_"+strings.ToUpper(name)]))
		}
	}
	u.Spec.On, u.Spec.Same, u.Spec.ReservedOnly = labels(o["on"]), o["same"], o.has("reserved")
	u.Spec.Priority = int32(o.number("priority", 0))
	if o.has("exec") {
		u.Spec.Exec = &musterv1.Exec{
			Program: "train", MasterPort: uint32(o.number("port", 0)), ReadyJoin: o["ready"] == "join", DevicesPerProc: uint32(o.number("devices", 0)),
			SignalTo: signalTo(o),
		}
		u.Spec.Exec.Mpi, u.Spec.Exec.Standby = mpiOption(o), o.has("standby")
		u.Spec.Exec.WatchCollectives = o.has("watched")
		u.Spec.Exec.NoTorchrun = o.has("no-torchrun")
		u.Spec.Exec.Image = o.image()
		u.Spec.ErrorFile = o["errors"]
		if o.has("script") {
			u.Spec.Exec.Script = u.Spec.Exec.Program
		}
	}
	if o.has("keep") {
		u.Spec.OnFailure = musterv1.FailurePolicy_FAILURE_POLICY_KEEP
	} else if o.has("stops") {
		u.Spec.OnFailure = musterv1.FailurePolicy_FAILURE_POLICY_STOP
	}
	if o.has("restart") {
		ranks := map[string]musterv1.RestartPolicy_Ranks{"all": musterv1.RestartPolicy_RANKS_ALL, "failed": musterv1.RestartPolicy_RANKS_FAILED}
		u.Spec.Restart = &musterv1.RestartPolicy{
			Ranks: ranks[o["restart"]], MaxRestarts: uint32(o.number("max", 3)), PauseNs: o.duration("pause"), MaxPauseNs: 8 * o.duration("pause"),
			WindowNs: o.duration("window"), FirstAtOnce: o.has("at-once"),
		}
		if o.has("giveup") {
			u.Spec.Restart.GiveUpOn = []uint32{uint32(o.number("giveup", 0))}
		}
	}
	if o.has("environment") {
		u.Spec.Environment = &musterv1.Environment{Id: hashOf(name)[:fsm.EnvironmentIDBytes], Sealed: []byte(name), Fingerprint: "aaaa"}
	}
	u.Spec.Ulimits = o.ulimits()
	u.Spec.LogFile = o["log"]
	o.askForRoom(u.Spec)
	u.Spec.WholeHosts, u.Spec.Hosts, u.Spec.AvoidHosts = o.has("whole"), list(o["hosts"]), list(o["avoid"])
	u.Spec.FinishWithinNs = o.duration("finish")
	if o.has("hang") {
		u.Spec.Hang = &musterv1.HangPolicy{AfterNs: o.duration("hang"), Restart: o.has("restart")}
	}
	t := &musterv1.Timeouts{
		LeaseNs: o.duration("lease"), ReportIntervalNs: o.duration("report"), StartNs: o.duration("start"), EvictionNs: o.duration("eviction"),
		ProcTimeoutNs: o.duration("proc"),
	}
	if proto.Size(t) > 0 {
		u.Spec.Timeouts = t
	}
	u.Labels = labels(o["label"])
	return u
}

func (s *script) report(names []string, o options) *musterv1.ReportBatch {
	type place struct {
		world string
		role  musterv1.Role
	}
	ranks := map[place][]uint32{}
	var places []place
	for _, n := range names {
		p := s.ref(n)
		at := place{p.World, p.Role}
		if ranks[at] == nil {
			places = append(places, at)
		}
		ranks[at] = append(ranks[at], p.Rank)
	}
	b := &musterv1.ReportBatch{}
	for _, at := range places {
		slices.Sort(ranks[at])
		b.Groups = append(b.Groups, &musterv1.ReportGroup{Number: o.number("number", s.State.Number()), Ranks: &musterv1.RankRuns{
			World: at.world, Role: at.role, Runs: id.AppendRuns(nil, ranks[at]),
		}})
	}
	return b
}

func (s *script) stop(names []string, o options) *musterv1.StopRequest {
	q := &musterv1.StopRequest{Meta: s.meta(o), ProcTimeoutNs: o.duration("timeout"), Reason: strings.ReplaceAll(o["reason"], "+", " ")}
	if len(names) == 1 && names[0] == "everything" {
		q.Everything = true
	} else {
		q.Worlds = names
	}
	for _, generation := range list(o["generations"]) {
		q.Generations = append(q.Generations, uint64(atou(generation)))
	}
	return q
}

func (s *script) due(args []string) (*musterv1.Command, error) {
	d := &musterv1.Due{}
	switch args[0] {
	case "all":
		d = s.allDue()
	case "stop":
		d.Stops = []uint64{s.operation(args[1:])}
	case "ended":
		n, _ := strconv.ParseUint(args[1], 10, 64)
		d.Ended = []uint64{n}
	case "start", "eviction", "pause", "lost", "finish", "stall":
		v, err := s.State.View(&musterv1.ViewRequest{Worlds: []string{args[1]}})
		if err != nil || len(v.Worlds) == 0 {
			return nil, fmt.Errorf("no world %s (%v)", args[1], err)
		}
		since := &musterv1.WorldSince{Generation: v.Worlds[0].Generation, SinceNs: v.Worlds[0].Condition.SinceNs}
		switch args[0] {
		case "start":
			d.Starts = []*musterv1.WorldSince{since}
		case "eviction":
			d.Evictions = []*musterv1.WorldSince{since}
		case "pause":
			d.Restarts = []uint64{since.Generation}
		case "stall":
			d.Hangs = []uint64{since.Generation}
		case "finish":
			d.Finishes = []uint64{since.Generation}
		case "lost":
			d.LostHosts = []uint64{since.Generation}
		}
	}
	return &musterv1.Command{Body: &musterv1.Command_Due{Due: d}}, nil
}
