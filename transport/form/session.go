package form

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Limits of one message of a session. They bound what the message costs; a member may send more in
// the next one.
const (
	maxMembers   = 1 << 20
	maxHosts     = 128          // of a hello: if it is split into several entries, each names all hosts
	maxHeld      = 4 * maxSlots // runs of one host, since earlier ones may not have exited yet
	maxRuns      = 256 << 10
	maxFailed    = 64
	maxActor     = 256
	maxCode      = 255
	maxSignal    = 64
	maxLastLines = 4 << 10
	maxPhase     = 64
	maxStack     = 4 << 10
	maxOutput    = 64 << 10
	maxPlaces    = 1024 // of one kind in an interest

	// MaxPayload bounds the payload of a post, in bytes.
	MaxPayload = 64 << 10
	// MaxProgress bounds a report of progress, in bytes.
	MaxProgress = 64 << 10
)

func session(m *musterv1.SessionRequest) error {
	switch body := m.GetBody().(type) {
	case *musterv1.SessionRequest_Hello:
		return hello(body.Hello)
	case *musterv1.SessionRequest_Report:
		return report(body.Report)
	case *musterv1.SessionRequest_Confirm:
		return confirm(body.Confirm)
	case *musterv1.SessionRequest_StopResult:
		return member("stop_result.proc", body.StopResult.GetProc())
	case *musterv1.SessionRequest_Started:
		return cmp.Or(heldRank("started", body.Started.GetProc(), body.Started.GetOrder()),
			text("started.log_file_error", body.Started.GetLogFileError(), fsm.MaxLogFileError))
	case *musterv1.SessionRequest_Exited:
		if body.Exited.GetExit() == nil {
			return Invalid("exited.exit", "is missing: report how the program ended")
		}
		return cmp.Or(heldRank("exited", body.Exited.GetProc(), body.Exited.GetOrder()), exit("exited.exit", body.Exited.GetExit()))
	case *musterv1.SessionRequest_Progress:
		return progress(body.Progress)
	case *musterv1.SessionRequest_Gpus:
		return cmp.Or(member("gpus.host", body.Gpus.GetHost()), wrap("gpus", fsm.ValidateGPUReport(body.Gpus)))
	case *musterv1.SessionRequest_Signalled:
		return cmp.Or(member("signalled.host", body.Signalled.GetHost()), atMost("signalled.orders", len(body.Signalled.GetOrders()), maxHeld))
	case *musterv1.SessionRequest_Output:
		return cmp.Or(member("output.host", body.Output.GetHost()), maxBytes("output", proto.Size(body.Output), maxOutput))
	case *musterv1.SessionRequest_Exec:
		return execReport(body.Exec)
	case *musterv1.SessionRequest_Pmi:
		return pmiReport(body.Pmi)
	case *musterv1.SessionRequest_Post:
		return post(body.Post)
	case *musterv1.SessionRequest_Receipt:
		return receipt(body.Receipt)
	case *musterv1.SessionRequest_Interest:
		return interest(body.Interest)
	}
	return Invalid("body", "has no field that this version recognizes")
}

func confirm(c *musterv1.Confirm) error {
	err := cmp.Or(member("confirm.proc", c.GetProc()), atMost("confirm.master_ports", len(c.GetMasterPorts()), maxHeld))
	for _, p := range c.GetMasterPorts() {
		err = cmp.Or(err, world("confirm.master_ports.world", p.GetWorld()), atMost("confirm.master_ports.port", p.GetPort(), maxPort))
	}
	for _, run := range c.GetFetched() {
		err = cmp.Or(err, heldRank("confirm.fetched", run.GetProc(), run.GetOrder()))
	}
	err = cmp.Or(err, atMost("confirm.prefetched", len(c.GetPrefetched()), maxHeld))
	return cmp.Or(err, atMost("confirm.fetched", len(c.GetFetched()), maxHeld))
}

// heldRank checks what a host reports of a rank that it runs. The order identifies the run, so the
// incarnation may be missing.
func heldRank(field string, p *musterv1.ProcRef, order uint64) error {
	if err := worker(field+".proc", p); err != nil {
		return err
	}
	if order == 0 {
		return Invalid(field+".order", "is missing: use the id of the spawn order")
	}
	return nil
}

// worker checks the seat of a worker.
func worker(field string, p *musterv1.ProcRef) error {
	if p.GetRole() == musterv1.Role_ROLE_HOST {
		return Invalid(field+".role", "is a host: must be a worker")
	}
	return seat(field, p)
}

func exit(field string, e *musterv1.Exit) error {
	if e == nil {
		return nil
	}
	return cmp.Or(
		atMost(field+".code", e.GetCode(), maxCode), atMost(field+".signal", e.GetSignal(), maxSignal),
		maxBytes(field+".failure", len(e.GetFailure()), maxText), maxBytes(field+".last_lines", len(e.GetLastLines()), maxLastLines),
	)
}

func progress(p *musterv1.ProgressReport) error {
	if p.GetHost().GetRole() != musterv1.Role_ROLE_HOST {
		return Invalid("progress.host", "is a worker: must be the host that runs the ranks")
	}
	err := cmp.Or(member("progress.host", p.GetHost()), maxBytes("progress", proto.Size(p), MaxProgress))
	for _, r := range p.GetRanks() {
		err = cmp.Or(
			err, heldRank("progress.ranks", r.GetProc(), r.GetOrder()), text("progress.ranks.phase", r.GetPhase(), maxPhase),
			maxBytes("progress.ranks.stall.stack", len(r.GetStall().GetStack()), maxStack),
			text("progress.ranks.unreadable", r.GetUnreadable(), fsm.MaxUnreadable),
		)
		if r.GetAgeNs() < 0 || r.GetStepTimeNs() < 0 || r.GetNoStepNs() < 0 {
			err = cmp.Or(err, Invalid("progress.ranks", "a time is negative"))
		}
	}
	return err
}

func hello(h *musterv1.Hello) error {
	if err := cmp.Or(atMost("hello.members", len(h.GetMembers()), maxMembers), atMost("hello.ranks", len(h.GetRanks()), maxMembers)); err != nil {
		return err
	}
	hosts := 0
	for _, m := range h.GetMembers() {
		if err := helloMember(m); err != nil {
			return err
		}
		if m.GetProc().GetRole() == musterv1.Role_ROLE_HOST {
			hosts++
		}
	}
	if hosts > maxHosts {
		return Invalid("hello.members", "%d hosts: at most %d; open another session for the rest", hosts, maxHosts)
	}
	for _, r := range h.GetRanks() {
		if err := cmp.Or(
			heldRank("hello.ranks", r.GetProc(), r.GetOrder()), exit("hello.ranks.exit", r.GetExit()), atMost("hello.ranks.master_port", r.GetMasterPort(), maxPort),
			text("hello.ranks.log_file_error", r.GetLogFileError(), fsm.MaxLogFileError),
		); err != nil {
			return err
		}
	}
	return nil
}

func helloMember(m *musterv1.HelloMember) error {
	if n := len(m.GetNonce()); n != randomID {
		return Invalid("hello.members.nonce", "%d bytes: send the %d of the join", n, randomID)
	}
	if err := cmp.Or(
		member("hello.members.proc", m.GetProc()), atMost("hello.members.held", len(m.GetHeld()), maxHeld),
		atMost("hello.members.worlds", len(m.GetWorlds()), maxHeld), wrap("hello.members.features", fsm.ValidateFeatures(m.GetFeatures())),
		atMost("hello.members.survivors", len(m.GetSurvivors()), maxHeld),
		maxBytes("hello.members.unwell", len(m.GetUnwell()), maxText),
		address("hello.members.address", m.GetAddress()),
	); err != nil {
		return err
	}
	for _, w := range m.GetWorlds() {
		if err := world("hello.members.worlds", w.GetWorld()); err != nil {
			return err
		}
	}
	return nil
}

func runs(field string, encoded []byte, limit int) error {
	return cmp.Or(maxBytes(field, len(encoded), limit), wrap(field, id.CheckRuns(encoded)))
}

func report(r *musterv1.SessionReport) error {
	for _, alive := range r.GetAlive() {
		if err := cmp.Or(seat("report.alive", &musterv1.ProcRef{World: alive.GetWorld(), Role: alive.GetRole()}), runs("report.alive.runs", alive.GetRuns(), maxRuns)); err != nil {
			return err
		}
	}
	for _, p := range r.GetReports() {
		if err := procReport(p); err != nil {
			return err
		}
	}
	return hostUsage(r.GetUsage())
}

func procReport(p *musterv1.ProcReport) error {
	var err error
	if p.GetHeldOrder() != 0 {
		err = heldRank("report.reports", p.GetProc(), p.GetHeldOrder())
	} else {
		err = member("report.reports.proc", p.GetProc())
	}
	return cmp.Or(err, end(p),
		reportedActors("report.reports.failed_actors", p.GetFailedActors()),
		reportedActors("report.reports.recovered_actors", p.GetRecoveredActors()))
}

// reportedActors checks the failed or the recovered actors of a report.
func reportedActors(field string, actors []*musterv1.FailedActor) error {
	if err := atMost(field, len(actors), maxFailed); err != nil {
		return err
	}
	for _, f := range actors {
		if n := len(f.GetActor()); n == 0 || n > maxActor {
			return Invalid(field+".actor", "%d bytes: must be 1 to %d", n, maxActor)
		}
		if err := maxBytes(field+".cause", len(f.GetCause()), maxText); err != nil {
			return err
		}
	}
	return nil
}

// end checks what a member reports of its own end.
func end(p *musterv1.ProcReport) error {
	switch p.GetHealth() {
	case musterv1.Health_HEALTH_UNSPECIFIED:
	case musterv1.Health_HEALTH_COMPLETED, musterv1.Health_HEALTH_FAILED:
		if p.GetHeldOrder() != 0 || p.GetProc().GetRole() == musterv1.Role_ROLE_HOST {
			return Invalid("report.reports.health", "is for workers that have joined by themselves; a host reports the exit of a rank, and itself leaves")
		}
	default:
		return Invalid("report.reports.health", "%v: a member may only report COMPLETED or FAILED", p.GetHealth())
	}
	return maxBytes("report.reports.cause", len(p.GetCause()), maxText)
}

func post(p *musterv1.Post) error {
	if p.GetStream() == 0 || p.GetSeq() == 0 {
		return Invalid("post.stream", "stream %d, seq %d: neither may be 0", p.GetStream(), p.GetSeq())
	}
	from := p.GetFrom()
	err := cmp.Or(
		maxBytes("post.payload", len(p.GetPayload()), MaxPayload), worker("post.from.proc", from.GetProc()), member("post.from.proc", from.GetProc()),
		endpoint("post.to", p.GetTo()),
	)
	if err == nil && from.GetActor() != "" {
		err = endpoint("post.from", from)
	}
	return err
}

func endpoint(field string, e *musterv1.Endpoint) error {
	if err := worker(field+".proc", e.GetProc()); err != nil {
		return err
	}
	proc := id.ProcID{World: id.WorldID(e.GetProc().GetWorld()), Rank: e.GetProc().GetRank()}
	return wrap(field+".actor", id.ActorID{Proc: proc, Actor: e.GetActor()}.Validate())
}

func receipt(r *musterv1.Receipt) error {
	if err := cmp.Or(member("receipt.from", r.GetFrom()), member("receipt.by", r.GetBy()), text("receipt.detail", r.GetDetail(), maxText)); err != nil {
		return err
	}
	switch r.GetDelivery() {
	case musterv1.Delivery_DELIVERY_DELIVERED, musterv1.Delivery_DELIVERY_NO_HANDLER, musterv1.Delivery_DELIVERY_BUSY:
		return nil
	}
	return Invalid("receipt.delivery", "%v: an addressee may only report DELIVERED, NO_HANDLER or BUSY", r.GetDelivery())
}

func interest(i *musterv1.Interest) error {
	if n := max(len(i.GetKnown()), len(i.GetAsk()), len(i.GetForget())); n > maxPlaces {
		return Invalid("interest", "%d places of one kind: at most %d in one message", n, maxPlaces)
	}
	err := member("interest.member", i.GetMember())
	for _, l := range i.GetKnown() {
		err = cmp.Or(err, worker("interest.known.proc", l.GetProc()), maxBytes("interest.known.address", len(l.GetAddress()), id.MaxAddressBytes))
	}
	for _, p := range i.GetAsk() {
		err = cmp.Or(err, worker("interest.ask", p))
	}
	for _, p := range i.GetForget() {
		err = cmp.Or(err, worker("interest.forget", p))
	}
	return err
}
