package form

import (
	"cmp"
	"strings"
	"time"
	"unicode"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	maxKinds       = 64
	maxViewedRanks = 1000
	maxEarliest    = 100
	maxRestarted   = 10000
	maxExecutionID = 64
	maxChanges     = 256 // more than there are settings, so that one request can set them all
	maxProcTimeout = 365 * 24 * time.Hour
	maxSlots       = 4096
	maxReserved    = 64
)

func stop(q *musterv1.StopRequest) error {
	switch {
	case q.GetEverything() && len(q.GetWorlds()) > 0:
		return Invalid("worlds", "everything and worlds are mutually exclusive")
	case !q.GetEverything() && len(q.GetWorlds()) == 0:
		return Invalid("worlds", "is empty: name the worlds to stop, or set everything")
	}
	if timeout := time.Duration(q.GetProcTimeoutNs()); timeout < 0 || timeout > maxProcTimeout {
		return Invalid("proc_timeout_ns", "%v: must be 0 to a year", timeout)
	}
	return cmp.Or(write(q, q.GetMeta()), worlds(q.GetWorlds()), text("reason", q.GetReason(), maxText))
}

func restart(q *musterv1.RestartRequest) error {
	if err := cmp.Or(write(q, q.GetMeta()), world("world", q.GetWorld()), update(q), hold("hold", q.GetHold())); err != nil {
		return err
	}
	ranks := q.GetRanks()
	switch {
	case q.GetAll() && len(ranks) > 0:
		return Invalid("ranks", "all and ranks are mutually exclusive")
	case q.GetResume() != nil && (!q.GetAll() || q.GetExec() != nil):
		return Invalid("resume", "requires all, and cannot be combined with exec")
	case q.GetRequeue() && (!q.GetAll() || q.GetExec() != nil || q.GetResume() != nil):
		return Invalid("requeue", "requires all, and cannot be combined with exec or resume")
	case q.GetHold() != nil && !q.GetRequeue():
		return Invalid("hold", "requires requeue")
	case len(ranks) > maxRestarted:
		return Invalid("ranks", "%d: at most %d; set all, or send several requests", len(ranks), maxRestarted)
	}
	return ascending(ranks)
}

func view(q *musterv1.ViewRequest) error {
	switch _, known := musterv1.ViewRequest_Order_name[int32(q.GetOrder())]; {
	case !known:
		return Invalid("order", "%d: no such order", q.GetOrder())
	case q.GetOrder() != musterv1.ViewRequest_ORDER_UNSPECIFIED && !q.GetOmitProcs():
		return Invalid("order", "is only for worlds without their members: set omit_procs")
	case (len(q.GetRanks()) > 0 || q.GetGeneration() != 0) && len(q.GetWorlds()) != 1:
		return Invalid("worlds", "%d: ranks and generation need exactly one", len(q.GetWorlds()))
	}
	return cmp.Or(
		worlds(q.GetWorlds()), labels("world_labels", q.GetWorldLabels()), labels("proc_labels", q.GetProcLabels()),
		atMost("statuses", len(q.GetStatuses()), maxKinds), text("name_contains", q.GetNameContains(), maxName),
		atMost("ranks", len(q.GetRanks()), maxViewedRanks), ascending(q.GetRanks()), text("machine_contains", q.GetMachineContains(), maxName),
		text("owner", q.GetOwner(), maxName),
	)
}

func ascending(ranks []uint32) error {
	for i, r := range ranks {
		if err := rank("ranks", r); err != nil {
			return err
		}
		if i > 0 && ranks[i-1] >= r {
			return Invalid("ranks", "%d after %d: must be in ascending order, without duplicates", r, ranks[i-1])
		}
	}
	return nil
}

func start(q *musterv1.StartRequest) error {
	execution := q.GetExecutionId()
	if len(execution) == 0 || len(execution) > maxExecutionID {
		return Invalid("execution_id", "%d bytes: must be 1 to %d random printable bytes", len(execution), maxExecutionID)
	}
	if strings.ContainsFunc(execution, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return Invalid("execution_id", "%q: draw printable characters", execution)
	}
	return write(q, q.GetMeta())
}

func set(q *musterv1.SetRequest) error {
	if err := write(q, q.GetMeta()); err != nil {
		return err
	}
	if n := len(q.GetChanges()); n == 0 || n > maxChanges {
		return Invalid("changes", "%d: give 1 to %d", n, maxChanges)
	}
	named := map[string]bool{}
	for _, c := range q.GetChanges() {
		if err := text("changes.name", c.GetName(), maxName); err != nil {
			return err
		}
		if named[c.GetName()] {
			return Invalid("changes", "%s is given twice", c.GetName())
		}
		if err := receiver("changes", c.GetText()); err != nil {
			return err
		}
		named[c.GetName()] = true
	}
	return nil
}

func join(q *musterv1.JoinRequest) error {
	if q.GetRole() == musterv1.Role_ROLE_UNSPECIFIED {
		q.Role = musterv1.Role_ROLE_WORKER
	}
	if _, known := musterv1.Mode_name[int32(q.GetMode())]; !known {
		return Invalid("mode", "%d: no such mode", q.GetMode())
	}
	if q.GetKey() == "" {
		return Invalid("key", "is empty: name the holder of the rank, for example by its machine")
	}
	return cmp.Or(
		size(q), role(q.GetRole()), fieldsOfRole(q), rank("rank", q.GetRank()), random("nonce", q.GetNonce(), "join"),
		text("key", q.GetKey(), maxName), text("machine", q.GetMachine(), maxName), address("address", q.GetAddress()), labels("labels", q.GetLabels()),
	)
}

// fieldsOfRole refuses fields that only hosts, or only workers, may set.
func fieldsOfRole(q *musterv1.JoinRequest) error {
	if q.GetRole() != musterv1.Role_ROLE_HOST {
		if q.GetHost() != nil {
			return Invalid("host", "is for hosts only")
		}
		return world("world", q.GetWorld())
	}
	switch {
	case q.GetWorld() != "":
		return Invalid("world", "%.80q: a host belongs to no world; reserve it with host.worlds", q.GetWorld())
	case q.GetRank() != 0:
		return Invalid("rank", "%d: must be 0, since the cluster numbers hosts", q.GetRank())
	case q.GetMachine() == "":
		return Invalid("machine", "is empty: it is the name of the host")
	case q.GetMode() != musterv1.Mode_MODE_UNSPECIFIED && q.GetMode() != musterv1.Mode_MODE_MANAGED_BY_SYSTEM:
		return Invalid("mode", "%v: hosts are always managed by the system", q.GetMode())
	}
	return cmp.Or(hostSpec(q.GetHost()), atMost("former_gpus", q.GetFormerGpus(), maxDevices))
}

// hostSpec checks what a host offers.
func hostSpec(h *musterv1.HostSpec) error {
	switch {
	case h.GetSlots() == 0 || h.GetSlots() > maxSlots:
		return Invalid("host.slots", "%d: must be 1 to %d", h.GetSlots(), maxSlots)
	case len(h.GetWorlds()) > maxReserved:
		return Invalid("host.worlds", "%d: at most %d", len(h.GetWorlds()), maxReserved)
	}
	err := cmp.Or(atMost("host.devices", len(h.GetDevices()), maxDevices), wrap("host.features", fsm.ValidateFeatures(h.GetFeatures())))
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, device := range h.GetDevices() {
		if err := text("host.devices", device, maxName); err != nil {
			return err
		}
		if device == "" || seen[device] || strings.Contains(device, ",") {
			return Invalid("host.devices", "%.80q is empty, given twice, or has a comma", device)
		}
		seen[device] = true
	}
	for _, w := range h.GetWorlds() {
		if err := world("host.worlds", w.GetWorld()); err != nil {
			return err
		}
	}
	return nil
}

// scheduleHost checks the request to cordon, drain, open or remove a host.
func scheduleHost(q *musterv1.ScheduleHostRequest) error {
	if _, known := musterv1.Scheduling_State_name[int32(q.GetState())]; !known {
		return Invalid("state", "%d: no such state", q.GetState())
	}
	if timeout := time.Duration(q.GetProcTimeoutNs()); timeout < 0 || timeout > maxProcTimeout {
		return Invalid("proc_timeout_ns", "%v: must be 0 to a year", timeout)
	}
	if by := time.Duration(q.GetByNs()); by < 0 || by > maxProcTimeout || by != 0 && q.GetState() != musterv1.Scheduling_STATE_DRAINING {
		return Invalid("by_ns", "%v: must be 0 to a year, and is only for a drain", by)
	}
	if q.GetStopAll() && q.GetState() != musterv1.Scheduling_STATE_DRAINING {
		return Invalid("stop_all", "is only for a drain: set state to STATE_DRAINING")
	}
	if q.GetHost() == "" && len(q.GetHosts()) == 0 {
		return Invalid("host", "is empty: name a host of the pool")
	}
	if q.GetHost() != "" && len(q.GetHosts()) > 0 {
		return Invalid("hosts", "cannot be combined with host: set only one of them")
	}
	err := cmp.Or(write(q, q.GetMeta()), text("host", q.GetHost(), maxName), text("reason", q.GetReason(), maxText),
		atMost("hosts", len(q.GetHosts()), fsm.MaxScheduledHosts))
	for _, host := range q.GetHosts() {
		err = cmp.Or(err, text("hosts", host, maxName))
	}
	return err
}
