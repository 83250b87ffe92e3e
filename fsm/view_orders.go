package fsm

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Orders returns the pending orders of a member, ascending; nil if p is not its present
// incarnation.
func (s *State) Orders(p *musterv1.ProcRef) []*musterv1.Order {
	pending := s.pending[id.SeatOf(p)]
	if len(pending) == 0 || s.Present(p) != p.GetIncarnation() {
		return nil
	}
	orders := make([]*musterv1.Order, len(pending))
	for i, d := range pending {
		orders[i] = s.order(p, d)
	}
	return orders
}

// order returns the message of a pending order.
func (s *State) order(to *musterv1.ProcRef, d pendingOrder) *musterv1.Order {
	o := &musterv1.Order{Id: d.id, Proc: to}
	w := s.worlds[d.subject.World]
	_, rec := s.lookup(d.subject)
	if d.kind == orderSpawn {
		o.What = &musterv1.Order_Spawn{Spawn: s.spawnOrder(w, rec)}
		return o
	}
	op := s.stops[d.operation]
	if d.kind == orderStopRank {
		o.What = &musterv1.Order_StopRank{StopRank: &musterv1.StopRankOrder{
			Proc: rec.ref(), SpawnedBy: rec.spawnedBy(), Operation: d.operation,
			ProcTimeoutNs: s.timeoutOf(op, op.index[d.subject], w), Reason: op.rec.Reason,
		}}
		return o
	}
	if s.IsDetached(to) {
		w = nil // it may have the name of a living world
	}
	o.What = &musterv1.Order_Stop{Stop: &musterv1.StopOrder{
		Operation: d.operation, ProcTimeoutNs: s.timeoutOf(op, op.index[d.subject], w), Reason: op.rec.Reason,
	}}
	return o
}

func (s *State) spawnOrder(w *world, rec *record) *musterv1.SpawnOrder {
	place := placeOf(w.rec, rec.rank)
	from, to := RanksOf(w.rec, place)
	n, _ := wanted(w.rec.Spec)
	devices, onlyDevices := s.devicesOf(w, place, rec.rank-from)
	return describeMpirun(w, &musterv1.SpawnOrder{
		Proc: rec.ref(), Generation: w.rec.Generation, Exec: s.programOf(w), Replica: w.rec.Replica, WorldSize: n,
		LocalRank: rec.rank - from, LocalWorldSize: to - from, Place: place, Places: PlacesOf(w.rec), Devices: devices,
		MasterAddress: w.rec.MasterAddress, MasterPort: w.rec.MasterPort, ProcTimeoutNs: w.rec.Timeouts.GetProcTimeoutNs(),
		Pass: s.passOf(w, rec), ClusterId: s.core.ClusterId, Created: w.rec.Created, Upload: s.ArchiveOf(w.rec), Environment: s.environmentOf(w.rec.Spec),
		UnixUser: w.rec.UnixUser, Unprivileged: w.rec.Unprivileged, RelaysPmi: s.follows(relaysPMI),
		Attempt: w.rec.Attempt, MaxRestarts: w.rec.Spec.GetRestart().GetMaxRestarts(), Hang: w.rec.Spec.GetHang(),
		OnlyDevices: onlyDevices, Resources: w.rec.Spec.Resources, Ulimits: w.rec.Spec.Ulimits,
		LogFile: s.logFileOf(w, rec.rank), SharesLogFile: SharesLogFile(w.rec.Spec), PlaceDevices: s.fencedDevices(w, place),
		Private: w.isPrivate(),
	})
}

// devicesOf returns the devices that a rank of a place sees, and whether it must see no others. An
// agent that cannot share them among the ranks leaves the variables alone, as it always has.
func (s *State) devicesOf(w *world, place, localRank uint32) (devices []string, only bool) {
	p, _ := w.places.Get(place)
	switch each, h := w.rec.Spec.GetExec().GetDevicesPerProc(), s.hostAt(p.Host); {
	case each > 0:
		return p.Devices[localRank*each : (localRank+1)*each], s.follows(ordersHideOtherDevices)
	case h.lacks(featureGPUs):
		return nil, false
	default:
		return p.Devices, namesGPUs(w.rec.Spec) || w.rec.SlotGpus && !h.isReserved()
	}
}

// PendingOrders returns the number of orders that have not been accepted.
func (s *State) PendingOrders() int { return s.pendingCount }

// unsafeAddress replaces an address that a shell or a program could take for more than text. No
// host has a name in that domain (RFC 2606).
const unsafeAddress = "unsafe-address.invalid"

// addressAsText returns an address that a host has chosen, if it is a host name or an IP address.
func addressAsText(address string) string {
	if !consistsOf(address, ".-_:%") || address[0] == '-' {
		return unsafeAddress
	}
	return address
}

// programOf returns the program that the hosts of w start now. That of a replica has the present
// addresses of other roles, and the variables of its job. So agents need to know nothing of jobs.
func (s *State) programOf(w *world) *musterv1.Exec {
	r, _ := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Spec.Exec
	}
	exec := proto.CloneOf(w.rec.Spec.Exec)
	for _, c := range r.spec().After {
		address, port := placeholders(c.Role)
		at := r.job.role(c.Role).progress()
		fill := func(text string) string {
			return strings.ReplaceAll(strings.ReplaceAll(text, address, addressAsText(at.Address)), port, decimal(at.Port))
		}
		for i, arg := range exec.Args {
			exec.Args[i] = fill(arg)
		}
		for _, v := range exec.Variables {
			v.Value = fill(v.Value)
		}
	}
	// Of two variables with one name, the job's comes first and stays.
	exec.Variables = append(jobVariables(w.rec.Replica), exec.Variables...)
	slices.SortStableFunc(exec.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.Key, b.Key) })
	exec.Variables = slices.CompactFunc(exec.Variables, func(a, b *musterv1.Label) bool { return a.Key == b.Key })
	return exec
}

func jobVariables(r *musterv1.Replica) []*musterv1.Label {
	variables := []*musterv1.Label{
		{Key: "MUSTER_JOB", Value: r.Job}, {Key: "MUSTER_ROLE", Value: r.Role},
		{Key: "MUSTER_REPLICA", Value: decimal(r.Number)}, {Key: "MUSTER_REPLICAS", Value: decimal(r.Replicas)},
	}
	if r.IsTask {
		variables = append(variables, &musterv1.Label{Key: "MUSTER_ARRAY_INDEX", Value: decimal(r.Number)})
	}
	return variables
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// Programs learn through their hosts that they are to be preempted, or that their time limit is
// near. The leader reads that from the state whenever it delivers orders, so a notice is not lost
// with a session or a leader.

// Notices returns what the programs of a host must know; nil if none of them can get a notice.
func (s *State) Notices(p *musterv1.ProcRef) *musterv1.Notices {
	h := s.hostAt(p.GetRank())
	if p.GetRole() != musterv1.Role_ROLE_HOST || h == nil || s.Present(p) != p.GetIncarnation() || h.lacks(featureNotices) {
		return nil
	}
	var all *musterv1.Notices
	for _, place := range h.places {
		w := s.worlds[place.World].rec
		if !w.Spec.GetPreemptible() && w.Spec.GetWarn() == nil && w.Move == nil {
			continue
		}
		if all == nil {
			all = &musterv1.Notices{Host: p}
		}
		for rank, to := RanksOf(w, place.Place); rank < to; rank++ {
			if _, rec := s.lookup(id.Worker(w.World, rank)); rec.mayRun() {
				all.Runs = s.appendNotice(all.Runs, w, rec.order)
			}
		}
	}
	return all
}

// appendNotice appends the notice of a run, if it has one. A program that began after the warning
// gets none: it may not handle the signal yet.
func (s *State) appendNotice(to []*musterv1.Notices_Notice, w *musterv1.WorldRecord, order uint64) []*musterv1.Notices_Notice {
	deadline, preempted := noticeDeadline(w)
	if !preempted && order > w.Warned {
		return to
	}
	n := &musterv1.Notices_Notice{Order: order}
	if preempted {
		n.Preempted, n.PreemptedInNs = true, max(deadline-s.core.ClockNs, 0)
	}
	if order <= w.Warned {
		n.Warning, n.WarnSignal = w.Warned, w.Spec.GetWarn().GetSignal()
	}
	return append(to, n)
}

// noticeDeadline returns when a preemption or a drain ends the programs of a world; ok is false if
// they have no notice of either.
func noticeDeadline(w *musterv1.WorldRecord) (atNs int64, ok bool) {
	if m := w.Move; m.GetNoticeNs() != 0 && (w.Preemption == nil || m.DeadlineNs < w.Preemption.DeadlineNs) {
		return m.DeadlineNs, true
	}
	return w.Preemption.GetDeadlineNs(), w.Preemption != nil
}

// featureGPUFence is declared by an agent whose places can open only their own GPUs.
const featureGPUFence = "gpu-fence"

// fencedDevices returns SpawnOrder.PlaceDevices. Ranks must be able to open the GPUs of their
// neighbours, or they cannot use NVLink.
func (s *State) fencedDevices(w *world, place uint32) []string {
	p, _ := w.places.Get(place)
	if w.rec.Spec.GetExec().GetDevicesPerProc() == 0 || s.hostAt(p.Host).lacks(featureGPUFence) {
		return nil
	}
	return p.Devices
}
