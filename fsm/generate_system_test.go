package fsm_test

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// systemCommand draws a command of an operator or a node.
func (g *generator) systemCommand() *musterv1.Command {
	switch n := g.rng.IntN(100); {
	case n < 38:
		return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: g.upsert()}}
	case n < 56:
		return &musterv1.Command{Body: &musterv1.Command_Stop{Stop: g.stop()}}
	case n < 64:
		return &musterv1.Command{Body: &musterv1.Command_Restart{Restart: g.restart()}}
	case n < 70:
		return &musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldRequest{Meta: g.meta(), World: g.world()}}}
	case n < 75:
		return g.startExecution()
	case n < 80:
		return &musterv1.Command{Body: &musterv1.Command_Set{Set: g.set()}}
	case n < 84:
		q := &musterv1.ReleaseAlarmRequest{Meta: g.meta(), NewCluster: g.State.MachineVersion() >= 8 && g.State.Number()%4 == 0}
		return &musterv1.Command{Body: &musterv1.Command_ReleaseAlarm{ReleaseAlarm: q}}
	case n < 92:
		return g.brake()
	case n < 96:
		return g.notified()
	}
	return g.anyNodeStart()
}

func (g *generator) upsert() *musterv1.UpsertWorldRequest {
	shape := &musterv1.Shape{Dims: []uint32{1 + g.rng.Uint32N(2), 1 + g.rng.Uint32N(2)}}
	if g.rng.IntN(5) == 0 {
		shape = &musterv1.Shape{Open: true}
	}
	u := &musterv1.UpsertWorldRequest{
		Meta: g.meta(), ReplaceEnded: g.rng.IntN(2) == 0, Again: g.rng.IntN(8) == 0,
		Spec:   &musterv1.WorldSpec{World: g.world(), Shape: shape, ProcsPerHost: g.rng.Uint32N(4)},
		Labels: []*musterv1.Label{{Key: "team", Value: fmt.Sprint(g.rng.IntN(2))}},
	}
	if g.rng.IntN(8) == 0 {
		u.LabelRevision = g.issued()
	}
	if g.rng.IntN(3) == 0 {
		u.Spec.Notify = "http://receiver/" + u.Spec.World
	}
	if g.drawsRuleOfVersion6(3) {
		u.Spec.Mail = &musterv1.Mail{Occasions: []musterv1.Mail_Occasion{1, 2, 3, 4, 5, 6}}
		if g.State.MachineVersion() >= 7 {
			u.Spec.Mail.To = []string{"ann", "bob"}
		}
	}
	if !shape.Open && g.rng.IntN(2) == 0 {
		u.Spec.Exec = &musterv1.Exec{Program: "p", ReadyJoin: g.rng.IntN(3) == 0, MasterPort: 7000 * g.rng.Uint32N(2), SignalTo: g.signalTo()}
		u.Spec.Exec.Mpirun, u.Spec.Exec.Jax = g.State.Number()%7 == 0 && !u.Spec.Exec.ReadyJoin, g.State.Number()%31 == 0
		u.Spec.Exec.NoTorchrun = g.State.MachineVersion() >= 4 && g.State.Number()%29 == 0
		u.Spec.Exec.Mpi = g.mpi()
		u.Spec.OnFailure, u.Spec.Needs = musterv1.FailurePolicy(g.rng.IntN(3)), []string{"f", "g"}[min(len(g.features()), 2):]
		u.Spec.Priority, u.Spec.ReservedOnly = int32(g.rng.IntN(3)-1), g.rng.IntN(12) == 0
		if g.rng.IntN(3) == 0 {
			u.Spec.Exec.DevicesPerProc = 1
		}
		if g.rng.IntN(2) == 0 {
			pause := int64(g.rng.IntN(4)) * int64(time.Second)
			u.Spec.Restart = &musterv1.RestartPolicy{
				Ranks: musterv1.RestartPolicy_Ranks(1 + g.rng.IntN(2)), MaxRestarts: g.rng.Uint32N(5), PauseNs: pause, MaxPauseNs: 3 * pause, GiveUpOn: []uint32{3},
				WindowNs: int64(g.rng.IntN(2)) * int64(20*time.Second),
			}
			u.Spec.Exec.Standby = g.State.Number()%3 == 0 && !u.Spec.Exec.Mpirun && !u.Spec.Exec.GetMpi()
			u.Spec.Restart.FirstAtOnce = u.Spec.Exec.Standby
		}
		if g.rng.IntN(2) == 0 {
			u.Spec.Hang = &musterv1.HangPolicy{AfterNs: int64(time.Minute), Restart: true}
			u.Spec.Exec.WatchCollectives = g.State.MachineVersion() >= 4 && g.State.Number()%4 != 0
		}
		if g.rng.IntN(4) == 0 {
			u.Spec.ReplaceAfterNs = proto.Int64(int64(g.rng.IntN(20)) * int64(time.Second))
		}
		if g.rng.IntN(4) == 0 {
			u.Spec.FinishWithinNs = int64(g.rng.IntN(20)) * int64(time.Second)
		}
		if g.rng.IntN(6) == 0 {
			u.Spec.On = []*musterv1.Label{{Key: "zone", Value: "1"}}
		}
		if g.rng.IntN(6) == 0 {
			u.Spec.Same = "zone"
		}
		if g.State.Schedules() { // otherwise the server refuses these fields
			g.askForRoom(u.Spec)
			g.chooseHosts(u.Spec)
			g.askForUpload(u.Spec)
			u.Numbered = !u.Again && g.rng.IntN(30) == 0
			if u.Numbered && u.ReplaceEnded && g.State.MachineVersion() > 2 {
				u.AfterNumber = new("x")
			}
			if g.drawsNaming(2) {
				u.NumberIfTaken, u.Submitter = true, "ann"
			}
		}
	}
	if g.rng.IntN(5) == 0 {
		u.Spec.Timeouts = &musterv1.Timeouts{LeaseNs: int64(4+g.rng.IntN(9)) * int64(time.Second), ReportIntervalNs: int64(time.Second)}
		if g.rng.IntN(2) == 0 {
			u.Spec.Timeouts.EvictionNs = fsm.Never
		}
	}
	return u
}

// chooseHosts sometimes asks for whole hosts, names hosts, or avoids one.
func (g *generator) chooseHosts(spec *musterv1.WorldSpec) {
	if g.State.MachineVersion() < 4 {
		return
	}
	spec.WholeHosts = g.rng.IntN(6) == 0
	if g.rng.IntN(8) == 0 {
		spec.Hosts = slices.Compact(slices.Sorted(slices.Values([]string{g.hostName(), g.hostName()})))
	}
	if g.rng.IntN(8) == 0 {
		spec.AvoidHosts = []string{g.hostName()}
	}
}

func (g *generator) stop() *musterv1.StopRequest {
	q := &musterv1.StopRequest{Meta: g.meta(), ProcTimeoutNs: int64(g.rng.IntN(20)) * int64(time.Second)}
	if g.ends() {
		q.Everything = true
		return q
	}
	for range 1 + g.rng.IntN(2) {
		q.Worlds = append(q.Worlds, g.world())
	}
	if g.drawsNaming(5) {
		for _, name := range q.Worlds {
			q.Generations = append(q.Generations, g.someRunOf(name))
		}
	}
	return q
}

func (g *generator) restart() *musterv1.RestartRequest {
	q := &musterv1.RestartRequest{Meta: g.meta(), World: g.world()}
	switch g.rng.IntN(3) {
	case 0:
		q.All = true
		if g.rng.IntN(3) == 0 {
			q.Exec = &musterv1.Exec{Program: "newer", DevicesPerProc: g.rng.Uint32N(2), SignalTo: g.signalTo()}
			q.Exec.Mpi = g.mpi()
		} else if g.State.MachineVersion() >= 4 && g.State.Number()%2 == 0 {
			q.Resume = &musterv1.RestartRequest_Resume{FreshTime: g.State.Number()%3 != 0}
		}
	case 1:
		for rank := range uint32(4) {
			if g.rng.IntN(3) == 0 {
				q.Ranks = append(q.Ranks, rank)
			}
		}
	}
	return q
}

func (g *generator) startExecution() *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_Start{Start: &musterv1.StartRequest{Meta: g.meta(), ExecutionId: fmt.Sprint("x", g.rng.IntN(9))}}}
}

// set changes one or two settings, sometimes to invalid values.
func (g *generator) set() *musterv1.SetRequest {
	seconds := g.seconds
	changes := []*musterv1.SettingChange{
		{Name: "lease", Value: seconds(3, 9)}, {Name: "retention", Value: seconds(0, 150)}, {Name: "request-window", Value: seconds(30, 60)},
		{Name: "brake-minimum", Value: int64(g.rng.IntN(3))}, {Name: "brake-percent", Value: int64(g.rng.IntN(110))},
		{Name: "ended-worlds", Value: int64(g.rng.IntN(4))}, {Name: "events", Value: int64(90 + g.rng.IntN(40))},
		{Name: "world-events", Value: int64(g.rng.IntN(9))}, {Name: "orphan-stop", Value: int64(g.rng.IntN(3))}, {Name: "no-such-setting"},
		{Name: "grace", Value: seconds(0, 4)}, {Name: "reserve-after", Value: seconds(0, 100)},
		{Name: "max-host-failures", Value: int64(g.rng.IntN(4))}, {Name: "history", Value: seconds(0, 300)},
		{Name: "notify", Text: []string{"", "http://receiver/", "https://other/", "receiver"}[g.rng.IntN(4)]},
		{Name: "notify-allow", List: "receiver,10.0.0.0/8"},
		{Name: "unrequested-devices", List: []string{"slot", "all", "some"}[g.rng.IntN(3)]},
		{Name: "topology", List: []string{"", "zone", "zone,rack", "zone,zone"}[g.rng.IntN(4)]},
		{Name: "upload-limit", Value: g.rng.Int64N(16 << 10)}, {Name: "upload-space", Value: g.rng.Int64N(8 << 10)},
		{Name: "max-grace", Value: seconds(0, 3)}, {Name: "max-grace", Value: []int64{-1, seconds(0, 30)}[g.rng.IntN(2)]},
		{Name: "min-run", Value: seconds(0, 20)}, {Name: "preempt-wait", Value: seconds(0, 30)}, {Name: "promote-after", Value: seconds(1, 60)},
	}
	q := &musterv1.SetRequest{Meta: g.meta()}
	for range 1 + g.rng.IntN(2) {
		q.Changes = append(q.Changes, changes[g.rng.IntN(len(changes))])
	}
	return q
}

// notified confirms events, mostly as a leader would, sometimes others.
func (g *generator) notified() *musterv1.Command {
	n := &musterv1.Notified{Generation: g.rng.Uint64N(8), Position: g.rng.Uint64N(40)}
	if due, _ := g.State.Unnotified(""); len(due) > 0 && g.rng.IntN(5) > 0 {
		n.Generation = due[g.rng.IntN(len(due))]
		n.Position = g.State.NextNotice(n.Generation).Position
	}
	if due := g.State.Unmailed(); len(due) > 0 && g.drawsRuleOfVersion6(2) {
		n.Mail, n.Generation = true, slices.Min(due)
		n.Position = g.State.NextMail(n.Generation).Item.Number
		if g.State.MachineVersion() >= 7 {
			n.Served = g.rng.Uint32N(5) // 4 is no recipient
		}
	}
	if n.Position%3 == 0 {
		n.Skipped, n.Lost, n.Cause = n.Position%2 == 0, 1, "refused"
	}
	return &musterv1.Command{Body: &musterv1.Command_Notified{Notified: n}}
}

// brake changes the mass-expiry brake, mostly as a leader would, sometimes wrongly.
func (g *generator) brake() *musterv1.Command {
	to := musterv1.Brake_State(g.rng.IntN(4))
	agents, silent := g.State.Agents(0, g.State.Slots(), g.ClockNs)
	switch g.rng.IntN(8) {
	case 0:
		agents, silent = g.rng.Uint32N(12), g.rng.Uint32N(12)
	case 1:
	default:
		to = next(g.State.Brake().State)
	}
	return &musterv1.Command{Body: &musterv1.Command_Brake{Brake: &musterv1.BrakeChange{To: to, Agents: agents, Silent: silent}}}
}

// next returns the state of the brake after a given one.
func next(from musterv1.Brake_State) musterv1.Brake_State {
	switch from {
	case musterv1.Brake_STATE_UNSPECIFIED:
		return musterv1.Brake_STATE_ON
	case musterv1.Brake_STATE_ON:
		return musterv1.Brake_STATE_RELEASED
	}
	return musterv1.Brake_STATE_UNSPECIFIED
}

// anyNodeStart registers a node, sometimes with a new server id or an older binary.
func (g *generator) anyNodeStart() *musterv1.Command {
	node, life := 1+g.rng.IntN(3), 0
	if g.rng.IntN(6) == 0 {
		life = 1
	}
	version := uint32(fsm.MachineVersion)
	if g.rng.IntN(6) == 0 {
		version = g.rng.Uint32N(version)
	}
	return nodeStart(node, life, version)
}

func nodeStart(node, life int, version uint32) *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_NodeStart{NodeStart: &musterv1.NodeStart{Node: &musterv1.NodeRecord{
		ServerId: serverID(node, life), Name: fmt.Sprint("n", node), MachineVersion: version,
	}}}}
}
