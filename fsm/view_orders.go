package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file builds the messages that the leader delivers to members: orders and notices.
//
// The state stores neither. The leader reads them whenever it delivers, so none is lost with a
// session or with a leader. A message describes the state at that moment: an order that is sent
// again has the same id, but may have newer contents.
//
// An order is sent until its addressee confirms it. rules_member_orders.go decides which are
// pending:
//
//	SpawnOrder     A host starts a rank. The order has all that the agent needs to know.
//	StopRankOrder  A host ends the program of a rank.
//	StopOrder      A member that has joined ends itself.
//
// A notice tells a program, through its host, that a preemption or a drain will end it, or that its
// time limit is near. Notices are not confirmed. Each message replaces all earlier ones. It also
// lists the runs with an image that may start (rules_world_image_wait.go), and the images to
// prefetch.
//
// Scripts in testdata: hosts_orders.txt, hosts_gang.txt, gpus_unrequested.txt, jobs_roles.txt and
// hosts_log_file_ends.txt. For notices: preempt_saves.txt, drain_by.txt, time_limit.txt.

// Orders returns the pending orders of a member, ascending; nil if p is not its present
// incarnation.
func (s *State) Orders(p *musterv1.ProcRef) []*musterv1.Order {
	pending := s.pending[id.SeatOf(p)]
	if len(pending) == 0 || s.Present(p) != p.GetIncarnation() {
		return nil
	}
	orders := make([]*musterv1.Order, len(pending))
	for i, order := range pending {
		orders[i] = s.orderMessage(p, order)
	}
	return orders
}

// OrderSummary describes a pending order.
type OrderSummary struct {
	ID uint64
	// DueNs is when the order became due, in cluster time.
	DueNs int64
	// Operation is the stop operation; 0 for a spawn order.
	Operation uint64
	// World is that of the rank; nil if no such world lives.
	World *musterv1.WorldRecord
}

// OrderSummaries is Orders without the cost of building messages.
func (s *State) OrderSummaries(p *musterv1.ProcRef) iter.Seq[OrderSummary] {
	return func(yield func(OrderSummary) bool) {
		pending := s.pending[id.SeatOf(p)]
		if len(pending) == 0 || s.Present(p) != p.GetIncarnation() {
			return
		}
		for _, order := range pending {
			summary := OrderSummary{ID: order.id, DueNs: order.dueNs, Operation: order.operation}
			if w := s.worlds[order.subject.World]; w != nil {
				summary.World = w.rec
			}
			if !yield(summary) {
				return
			}
		}
	}
}

// PendingOrders returns the number of orders that have not been accepted.
func (s *State) PendingOrders() int { return s.pendingCount }

// orderMessage returns the message for a pending order.
func (s *State) orderMessage(addressee *musterv1.ProcRef, pending pendingOrder) *musterv1.Order {
	order := &musterv1.Order{Id: pending.id, Proc: addressee}
	w := s.worlds[pending.subject.World]
	_, rec := s.lookup(pending.subject)
	switch pending.kind {
	case orderSpawn:
		order.What = &musterv1.Order_Spawn{Spawn: s.spawnOrder(w, rec)}
	case orderStopRank:
		op := s.stops[pending.operation]
		order.What = &musterv1.Order_StopRank{StopRank: &musterv1.StopRankOrder{
			Proc:          rec.ref(),
			SpawnedBy:     rec.spawnedBy(),
			Operation:     pending.operation,
			ProcTimeoutNs: s.targetTimeout(op, op.index[pending.subject], w),
			Reason:        reasonForHost(op, w),
			AtTimeLimit:   s.stopsAtTimeLimit(w),
		}}
	case orderStop:
		op := s.stops[pending.operation]
		if s.IsDetached(addressee) {
			w = nil // its seat may name a living world, whose timeout does not apply
		}
		order.What = &musterv1.Order_Stop{Stop: &musterv1.StopOrder{
			Operation:     pending.operation,
			ProcTimeoutNs: s.targetTimeout(op, op.index[pending.subject], w),
			Reason:        op.rec.Reason,
		}}
		if w != nil && hasOutputFile(w.rec.Spec) {
			order.GetStop().LogEnding = reasonForHost(op, w)
		}
	}
	return order
}

// stopsAtTimeLimit returns StopRankOrder.at_time_limit for w, which may be nil.
func (s *State) stopsAtTimeLimit(w *world) *bool {
	if w == nil || !w.rec.Spec.GetExec().GetSteps() || !s.follows(factsHaveCodes) {
		return nil
	}
	cause := w.rec.FirstCause
	isCanceled := w.rec.End.GetStatus() == musterv1.Status_STATUS_STOPPED
	wantsFreshTime := cause.GetDetail().GetCode() == musterv1.Detail_CODE_FRESH_TIME
	return new(cause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT && !isCanceled && !wantsFreshTime)
}

// reasonForHost returns the reason in an order to stop a rank of w. The host ends the log file of w
// with it, if there is one. Then it must be the world's own reason, and name the caller: an
// operation may have several worlds, and keeps its reason when a request cancels a restart.
func reasonForHost(op *stop, w *world) string {
	needsOwnReason := w != nil && (hasOutputFile(w.rec.Spec) || w.rec.Spec.GetExec().GetSteps())
	if !needsOwnReason {
		return op.rec.Reason
	}
	reason := cmp.Or(w.rec.End.GetReason(), w.rec.FirstCause.GetText(), op.rec.Reason)
	isCanceled := w.rec.End.GetStatus() == musterv1.Status_STATUS_STOPPED
	if isCanceled && w.rec.StoppedBy != "" {
		// Without --reason, `muster cancel` gives the bare word.
		return "canceled by " + w.rec.StoppedBy + strings.TrimSuffix(": "+reason, ": canceled")
	}
	return reason
}

// spawnOrder returns the order to start a rank of w. member.proto explains its fields.
func (s *State) spawnOrder(w *world, rec *record) *musterv1.SpawnOrder {
	spec := w.rec.Spec
	place := placeOf(w.rec, rec.rank)
	from, to := RanksOf(w.rec, place)
	worldSize, _ := wantedSize(spec)
	devices, onlyDevices := s.devicesOf(w, place, rec.rank-from)
	logFile, errorFile := s.outputFilesOf(w, rec.rank)
	order := &musterv1.SpawnOrder{
		// The identity of the run.
		Proc:       rec.ref(),
		Pass:       s.passOf(w, rec),
		ClusterId:  s.core.ClusterId,
		Generation: w.rec.Generation,
		Created:    w.rec.Created,
		Attempt:    w.rec.Attempt,
		Replica:    w.rec.Replica,

		// Its position among its peers, and how it finds them.
		WorldSize:      worldSize,
		LocalRank:      rec.rank - from,
		LocalWorldSize: to - from,
		Place:          place,
		Places:         PlacesOf(w.rec),
		MasterAddress:  w.rec.MasterAddress,
		MasterPort:     w.rec.MasterPort,
		RelaysPmi:      s.follows(relaysPMI),

		// The program and its user.
		Exec:         s.programOf(w),
		Upload:       s.ArchiveOf(w.rec),
		Environment:  s.environmentOf(spec),
		Owner:        w.rec.Owner,
		UnixUser:     w.rec.UnixUser,
		Unprivileged: w.rec.Unprivileged,
		AccountId:    w.rec.AccountId,

		FromStranger:   s.isStrangerOnHost(w, rec.rank),
		ProtectsImages: wasSubmittedUnder(w.rec, imagesAreReadOnly),

		// Its room.
		Devices:      devices,
		OnlyDevices:  onlyDevices,
		MissesGpus:   s.orderMissesGPUs(w, place),
		PlaceDevices: s.fencedDevices(w, place),
		Resources:    s.resourcesOf(w, place),
		Ulimits:      spec.Ulimits,

		// Its supervision and its output.
		AcceptsLateHost: s.follows(hostsMayBeLate),
		ProcTimeoutNs:   w.rec.Timeouts.GetProcTimeoutNs(),
		MaxRestarts:     spec.GetRestart().GetMaxRestarts(),
		Hang:            spec.GetHang(),
		TimeLeftNs:      timeLeftOfScript(w.rec),
		LogFile:         logFile,
		SharesLogFile:   SharesLogFile(spec),
		ErrorFile:       errorFile,
		SharesErrorFile: errorFile != "" && sharesFile(spec, spec.ErrorFile),
		Private:         w.isPrivate(),
	}
	return describeMpirun(w, s.describePause(w, rec, order))
}

// isStrangerOnHost returns SpawnOrder.FromStranger for a rank of w.
func (s *State) isStrangerOnHost(w *world, rank uint32) bool {
	if !w.rec.FromNonAdmin {
		return false
	}
	h := s.hostOf(w, rank)
	return h == nil || h.rec.Owner != w.rec.Owner
}

// timeLeftOfScript returns SpawnOrder.TimeLeftNs. It does not depend on the clock, so an order that
// is sent again stays the same.
func timeLeftOfScript(rec *musterv1.WorldRecord) *int64 {
	switch {
	case !rec.Spec.GetExec().GetSteps():
		return nil
	case rec.Spec.TimeLimitNs == 0:
		return new(int64(0))
	}
	usedBefore := TimeUsed(rec, max(rec.AttemptSinceNs, rec.RunningSinceNs))
	return new(max(rec.Spec.TimeLimitNs-usedBefore, 1))
}

// resourcesOf returns the room of each rank in a place. On a whole host, the steps of a batch
// script share all processors, however few the job has required. With all_memory, they share the
// memory of the place.
func (s *State) resourcesOf(w *world, place uint32) *musterv1.Resources {
	spec := w.rec.Spec
	dependsOnHost := spec.WholeHosts || spec.Resources.GetAllMemory()
	if !spec.GetExec().GetSteps() || !dependsOnHost || spec.Resources == nil {
		return spec.Resources
	}
	p, _ := w.places.Get(place)
	all := proto.CloneOf(spec.Resources)
	if spec.WholeHosts {
		all.MilliCpus = max(all.MilliCpus, s.hostAt(p.Host).rec.Spec.GetMilliCpus())
	} else {
		all.MemoryBytes = p.MemoryBytes
	}
	return all
}

// devicesOf returns the devices that a rank of a place sees, and whether it must see no others.
// With devices per proc, each rank has its own. Otherwise the ranks share those of their place.
func (s *State) devicesOf(w *world, place, localRank uint32) (devices []string, only bool) {
	p, _ := w.places.Get(place)
	if perRank := w.rec.Spec.GetExec().GetDevicesPerProc(); perRank > 0 {
		return p.Devices[localRank*perRank : (localRank+1)*perRank], s.follows(ordersHideOtherDevices)
	}
	h := s.hostAt(p.Host)
	if h.lacks(featureGPUs) {
		// This agent cannot share devices among ranks. Without any, it leaves the variables alone.
		return nil, false
	}
	// A world that names no GPUs may see all of them, unless it only gets those of its slots.
	seesOnlySlotGPUs := w.rec.SlotGpus && !h.isReserved()
	return p.Devices, namesGPUs(w.rec.Spec) || seesOnlySlotGPUs
}

const (
	// featureGPUFence is declared by an agent whose places can open only their own GPUs.
	featureGPUFence = "gpu-fence"
	// featureWorldFence is declared by one that can also change the fence of a running rank. Only such
	// an agent can close the GPUs of a place that has left.
	featureWorldFence = "gpu-fence-world"
)

// fencedDevices returns SpawnOrder.PlaceDevices: the devices that a rank may open, although it sees
// only its own. Ranks must be able to open the GPUs of their neighbours, or they cannot use NVLink.
func (s *State) fencedDevices(w *world, place uint32) []string {
	p, _ := w.places.Get(place)
	if h := s.hostAt(p.Host); !h.lacks(featureWorldFence) {
		return h.devicesOfWorld(p.World)
	}
	if w.rec.Spec.GetExec().GetDevicesPerProc() == 0 || s.hostAt(p.Host).lacks(featureGPUFence) {
		return nil
	}
	return p.Devices
}

// devicesOfWorld returns the devices of all places that a world has on h.
func (h *host) devicesOfWorld(world string) (devices []string) {
	for _, p := range h.places {
		if p.World == world {
			devices = append(devices, p.Devices...)
		}
	}
	return devices
}

// programOf returns the program that the hosts of w start now. For a world of a job it adds the
// present addresses of other roles, and the variables of the job. So agents need to know nothing of
// jobs.
func (s *State) programOf(w *world) *musterv1.Exec {
	r, _ := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Spec.Exec
	}
	exec := proto.CloneOf(w.rec.Spec.Exec)
	for _, condition := range r.spec().After {
		insertRoleAddress(exec, r.job, condition.Role)
	}
	// If two variables have the same name, that of the job wins: it comes first, the sort is stable,
	// and CompactFunc keeps the first.
	exec.Variables = append(jobVariables(w.rec.Replica), exec.Variables...)
	slices.SortStableFunc(exec.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.Key, b.Key) })
	exec.Variables = slices.CompactFunc(exec.Variables, func(a, b *musterv1.Label) bool { return a.Key == b.Key })
	return exec
}

// insertRoleAddress replaces the placeholders for the address and the port of a role of j. It
// changes the arguments and the variables of exec in place.
func insertRoleAddress(exec *musterv1.Exec, j *job, roleName string) {
	addressPlaceholder, portPlaceholder := placeholders(roleName)
	progress := j.role(roleName).progress()
	expand := func(text string) string {
		text = strings.ReplaceAll(text, addressPlaceholder, addressAsText(progress.Address))
		return strings.ReplaceAll(text, portPlaceholder, decimal(progress.Port))
	}
	for i, arg := range exec.Args {
		exec.Args[i] = expand(arg)
	}
	for _, variable := range exec.Variables {
		variable.Value = expand(variable.Value)
	}
}

// unsafeAddress replaces an address that a shell or a program could take for more than text. No
// host has a name in that domain (RFC 2606).
const unsafeAddress = "unsafe-address.invalid"

// addressAsText returns an address that a host has chosen, if it looks like a host name or an IP
// address. Otherwise it returns unsafeAddress. A leading dash could be taken for a flag.
func addressAsText(address string) string {
	if !consistsOf(address, ".-_:%") || address[0] == '-' {
		return unsafeAddress
	}
	return address
}

// jobVariables returns the environment variables that tell a program its position in its job.
func jobVariables(r *musterv1.Replica) []*musterv1.Label {
	variables := []*musterv1.Label{
		{Key: "MUSTER_JOB", Value: r.Job},
		{Key: "MUSTER_ROLE", Value: r.Role},
		{Key: "MUSTER_REPLICA", Value: decimal(r.Number)},
		{Key: "MUSTER_REPLICAS", Value: decimal(r.Replicas)},
	}
	if r.IsTask {
		variables = append(variables, &musterv1.Label{Key: "MUSTER_ARRAY_INDEX", Value: decimal(r.Number)})
	}
	return variables
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// Notices.

// Notices returns the notices for the programs of a host. The list is empty if there are none at
// present. The result is nil if the host cannot get any notice, or if p is no present
// incarnation of a host.
func (s *State) Notices(p *musterv1.ProcRef) *musterv1.Notices {
	h := s.hostAt(p.GetRank())
	if p.GetRole() != musterv1.Role_ROLE_HOST || h == nil {
		return nil
	}
	if s.Present(p) != p.GetIncarnation() {
		return nil
	}
	var notices *musterv1.Notices
	if s.mayPrefetch(h) {
		notices = &musterv1.Notices{Host: p, Prefetch: s.prefetchOrders(h)}
	}
	for _, place := range h.places {
		w := s.worlds[place.World].rec
		mayGetNotices := w.Spec.GetPreemptible() || w.Spec.GetWarn() != nil || w.Move != nil
		mayGetNotices = mayGetNotices && !h.lacks(featureNotices)
		if !mayGetNotices && !hasImage(w.Spec) {
			continue
		}
		if notices == nil {
			notices = &musterv1.Notices{Host: p}
		}
		from, to := RanksOf(w, place.Place)
		for rank := from; rank < to; rank++ {
			_, rec := s.lookup(id.Worker(w.World, rank))
			if hasImage(w.Spec) && rec.mayRun() && !isHeldBack(rec) {
				notices.Released = append(notices.Released, rec.order)
			}
			if mayGetNotices && rec.mayRun() {
				notices.Runs = s.appendNotice(notices.Runs, w, rec.order)
			}
		}
	}
	return notices
}

// prefetchOrders returns Notices.Prefetch. A host may never get those worlds, so it learns no more
// of them than a pull needs.
func (s *State) prefetchOrders(h *host) (orders []*musterv1.SpawnOrder) {
	isOtherSecret := func(v *musterv1.SecretVariable) bool { return v.GetName() != imageCredentials }
	for _, generation := range s.pool.growing.Keys() {
		w := s.byGeneration[generation]
		if !slices.Contains(w.rec.Growth.Hosts, h.rec.Number) || !h.serves(w.rec.Team) || !s.mustPrefetch(w, h) {
			continue
		}
		exec := w.rec.Spec.Exec
		orders = append(orders, &musterv1.SpawnOrder{
			Proc:       id.Worker(w.rec.World, 0).Ref(0),
			Generation: generation,
			Created:    w.rec.Created,
			Replica:    w.rec.Replica,
			// Omits 18 fields.
			Exec:         &musterv1.Exec{Image: exec.Image, Secrets: slices.DeleteFunc(slices.Clone(exec.Secrets), isOtherSecret)},
			Owner:        w.rec.Owner,
			UnixUser:     w.rec.UnixUser,
			Unprivileged: w.rec.Unprivileged,
			AccountId:    w.rec.AccountId,
			OnlyDevices:  true,
			Private:      w.isPrivate(),
		})
	}
	return orders
}

// explainPrefetch notes the hosts whose image the growth of w waits for.
func (s *State) explainPrefetch(r *musterv1.ExplainResponse, w *world) {
	if s.growthLacksImage(w) {
		addNote(r, "it keeps running at its present size until the new hosts have its image")
	}
	var lacking []string
	for _, number := range w.rec.Growth.GetWithoutImage() {
		if h := s.hostAt(number); h != nil {
			lacking = append(lacking, h.name)
		}
	}
	if len(lacking) > 0 {
		addNote(r, "%s could not get its image yet; see the agent's log", printNames(lacking))
	}
}

// appendNotice appends the notice for the run with a spawn order, if it has one. A run that was
// ordered after the warning of its time limit is not warned: it may not handle the signal yet.
func (s *State) appendNotice(
	notices []*musterv1.Notices_Notice, w *musterv1.WorldRecord, order uint64,
) []*musterv1.Notices_Notice {
	deadline, isPreempted := noticeDeadline(w)
	isWarned := order <= w.Warned // both are numbers of the state; Warned is 0 without a warning
	if !isPreempted && !isWarned {
		return notices
	}
	notice := &musterv1.Notices_Notice{Order: order}
	if isPreempted {
		notice.Preempted = true
		notice.PreemptedInNs = max(deadline-s.core.ClockNs, 0)
	}
	if isWarned {
		notice.Warning = w.Warned
		notice.WarnSignal = w.Spec.GetWarn().GetSignal()
	}
	return append(notices, notice)
}

// noticeDeadline returns when a preemption or a drain ends the programs of a world, whichever is
// earlier. A drain counts only once it has given notice. ok is false if neither applies.
func noticeDeadline(w *musterv1.WorldRecord) (atNs int64, ok bool) {
	drainGaveNotice := w.Move.GetNoticeNs() != 0
	switch {
	case drainGaveNotice && w.Preemption != nil:
		return min(w.Move.DeadlineNs, w.Preemption.DeadlineNs), true
	case drainGaveNotice:
		return w.Move.DeadlineNs, true
	case w.Preemption != nil:
		return w.Preemption.DeadlineNs, true
	default:
		return 0, false
	}
}

// describeMpirun adapts the spawn order of a rank if its world uses mpirun, and returns the order.
// In such a world only rank 0 runs the program, and the other ranks keep places for its daemons.
func describeMpirun(w *world, order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if !order.Exec.GetMpirun() {
		return order
	}
	if order.Proc.Rank > 0 {
		order.Hang = nil // this rank may never report progress
		return order
	}
	for place := range order.Places {
		from, to := RanksOf(w.rec, place)
		order.MpirunSlots = append(order.MpirunSlots, to-from)
	}
	return order
}
