package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// DiskFence is how long a write to a node's log may take before the node steps back. It is the same
// on every node, since leases must be longer.
const DiskFence = 2 * time.Second

// Never is the value of an eviction timeout that is switched off.
const Never = int64(-1)

const (
	second = int64(time.Second)
	hour   = int64(time.Hour)
	day    = 24 * hour
	year   = 365 * day
)

// DefaultPromoteAfterNs applies while promote-after is not set, so also under older rules.
const DefaultPromoteAfterNs = day

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() *musterv1.Settings {
	return &musterv1.Settings{
		Timeouts: &musterv1.Timeouts{
			ReportIntervalNs: 2 * second,
			LeaseNs:          10 * second,
			StartNs:          600 * second,
			EvictionNs:       300 * second,
			DeliveryNs:       10 * second,
			ProcTimeoutNs:    30 * second,
		},
		GraceNs:          2 * second,
		OrphanNs:         120 * second,
		StopMarginNs:     5 * second,
		RequestWindowNs:  600 * second,
		RequestTableSize: 65536,
		RetentionNs:      day,
		EndedWorlds:      1000,
		BrakePercent:     50,
		BrakeMinimum:     5,
		Events:           10000,
		WorldEvents:      100,
		SharedMembers:    4_000_000,
		ReserveAfterNs:   600 * second,

		UnrequestedDevices: DevicesBySlot,
		MinRunNs:           600 * second,
		PreemptWaitNs:      300 * second,
	}
}

// The values of the setting unrequested-devices. A state from version 1 has none, which means all.
const (
	DevicesBySlot = "slot"
	DevicesAll    = "all"
)

// SettingKind is the kind of a setting's value.
type SettingKind uint8

// Kinds of settings.
const (
	SettingDuration SettingKind = iota // nanoseconds; an eviction timeout and max-grace may be Never
	SettingCount
	SettingSwitch // 0 or 1
	SettingURL    // text, may be empty
	SettingList   // addresses with commas between them; empty stands for any
	SettingKeys   // keys of labels, or Xids, with commas between them; empty stands for none
	SettingChoice // DevicesBySlot or DevicesAll
	SettingSize   // bytes
)

// Setting is a setting by name, which is also the name of the server's flag.
type Setting struct {
	Name  string
	Kind  SettingKind
	Value int64
	Text  string // of a SettingURL
	List  string // of a SettingList, SettingKeys or SettingChoice
}

// settable is a setting with its range, in which the cluster can always be operated.
type settable struct {
	name        string
	least, most int64
	duration    func(*musterv1.Settings) *int64
	count       func(*musterv1.Settings) *uint32 // the switch has neither a duration nor a count
	url         func(*musterv1.Settings) *string
	list        func(*musterv1.Settings) *string
	size        func(*musterv1.Settings) *int64
	unset       int64       // with size or duration: the value that 0 stands for
	listKind    SettingKind // with list
	since       uint32      // the version of the rules that has added it; 0 for the first
}

const (
	evictionTimeout = "eviction-timeout"
	orphanStop      = "orphan-stop"
)

// timeouts are the settings that a world may override, and the grace, which must agree with them.
var timeouts = []settable{
	{name: "report-interval", least: second / 10, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.ReportIntervalNs }},
	{name: "lease", least: int64(DiskFence) + second, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.LeaseNs }},
	{name: "grace", most: day, duration: func(s *musterv1.Settings) *int64 { return &s.GraceNs }},
	{name: "delivery-timeout", least: second, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.DeliveryNs }},
	{name: "start-timeout", least: second, most: year, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.StartNs }},
	{name: evictionTimeout, least: second, most: year, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.EvictionNs }},
	{name: "proc-timeout", least: second / 10, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.ProcTimeoutNs }},
}

// settings are all settings, in the order in which they are listed.
var settings = slices.Concat(timeouts, []settable{
	{name: "stop-margin", most: hour, duration: func(s *musterv1.Settings) *int64 { return &s.StopMarginNs }},
	{name: "reserve-after", most: year, duration: func(s *musterv1.Settings) *int64 { return &s.ReserveAfterNs }},
	{name: "max-host-failures", most: maxFailures, count: func(s *musterv1.Settings) *uint32 { return &s.MaxHostFailures }},
	{name: "shared-members", least: 2, most: 1 << 30, count: func(s *musterv1.Settings) *uint32 { return &s.SharedMembers }},
	{name: "orphan-timeout", most: year, duration: func(s *musterv1.Settings) *int64 { return &s.OrphanNs }},
	{name: orphanStop},
	{name: "brake-percent", least: 1, most: 100, count: func(s *musterv1.Settings) *uint32 { return &s.BrakePercent }},
	{name: "brake-minimum", most: id.MaxProcs, count: func(s *musterv1.Settings) *uint32 { return &s.BrakeMinimum }},
	{name: "request-window", least: 10 * second, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.RequestWindowNs }},
	{name: "request-table", least: 1000, most: 1 << 20, count: func(s *musterv1.Settings) *uint32 { return &s.RequestTableSize }},
	{name: "retention", most: year, duration: func(s *musterv1.Settings) *int64 { return &s.RetentionNs }},
	// A join of an unknown world searches all ended ones.
	{name: "ended-worlds", most: 10_000, count: func(s *musterv1.Settings) *uint32 { return &s.EndedWorlds }},
	{name: "events", least: 100, most: 100_000, count: func(s *musterv1.Settings) *uint32 { return &s.Events }},
	{name: "world-events", least: 1, most: 1000, count: func(s *musterv1.Settings) *uint32 { return &s.WorldEvents }},
	{name: "notify", url: func(s *musterv1.Settings) *string { return &s.Notify }},
	{name: "notify-allow", since: limitsReceivers, listKind: SettingList, list: func(s *musterv1.Settings) *string { return &s.NotifyAllow }},
	{
		name: "unrequested-devices", since: LeaderSchedules, listKind: SettingChoice,
		list: func(s *musterv1.Settings) *string { return &s.UnrequestedDevices },
	},
	{name: "topology", since: LeaderSchedules, listKind: SettingKeys, list: func(s *musterv1.Settings) *string { return &s.Topology }},
	{name: "min-run", since: LeaderSchedules, most: year, duration: func(s *musterv1.Settings) *int64 { return &s.MinRunNs }},
	{name: "preempt-wait", since: LeaderSchedules, most: day, duration: func(s *musterv1.Settings) *int64 { return &s.PreemptWaitNs }},
	{name: MaxGraceSetting, since: BoundsHolding, most: day},
	{
		name: "upload-limit", since: StoresUploads, least: 1 << 10, most: maxUploadLimit, unset: defaultUploadLimit,
		size: func(s *musterv1.Settings) *int64 { return &s.UploadLimitBytes },
	},
	{
		name: "upload-space", since: StoresUploads, least: 1 << 10, most: 1 << 40, unset: defaultUploadSpace,
		size: func(s *musterv1.Settings) *int64 { return &s.UploadSpaceBytes },
	},
	{
		name: "promote-after", since: worldsArePromoted, least: second, most: year, unset: DefaultPromoteAfterNs,
		duration: func(s *musterv1.Settings) *int64 { return &s.PromoteAfterNs },
	},
	{
		name: "history", since: jobsLeaveHistory, most: 10 * year, unset: defaultHistoryNs,
		duration: func(s *musterv1.Settings) *int64 { return &s.HistoryNs },
	},
	{name: xidClassesSetting, since: gpusFail, listKind: SettingKeys, list: func(s *musterv1.Settings) *string { return &s.XidClasses }},
})

// chosenZero stores a duration of 0 in a field whose 0 stands for the default.
const chosenZero = math.MinInt64

// maxList limits a SettingList, in bytes.
const maxList = 2048

func (t settable) kind() SettingKind {
	switch {
	case t.duration != nil || t.name == MaxGraceSetting:
		return SettingDuration
	case t.count != nil:
		return SettingCount
	case t.size != nil:
		return SettingSize
	case t.url != nil:
		return SettingURL
	case t.list != nil:
		return t.listKind
	}
	return SettingSwitch
}

// of returns the setting with its present value.
func (t settable) of(s *musterv1.Settings) Setting {
	one := Setting{Name: t.name, Kind: t.kind()}
	switch one.Kind {
	case SettingDuration:
		if t.name == MaxGraceSetting {
			one.Value, _ = MaxGrace(s)
		} else if t.unset == 0 || *t.duration(s) != chosenZero {
			one.Value = cmp.Or(*t.duration(s), t.unset)
		}
	case SettingCount:
		one.Value = int64(*t.count(s))
	case SettingSize:
		one.Value = cmp.Or(*t.size(s), t.unset)
	case SettingSwitch:
		if s.OrphanStop {
			one.Value = 1
		}
	case SettingURL:
		one.Text = *t.url(s)
	case SettingList, SettingKeys, SettingChoice:
		one.List = *t.list(s)
	}
	return one
}

// applyChange is ApplyChange with the settings of a version of the rules.
func applyChange(s *musterv1.Settings, c *musterv1.SettingChange, version uint32) error {
	known := slices.DeleteFunc(slices.Clone(settings), func(t settable) bool { return t.since > version })
	name, value := c.GetName(), c.GetValue()
	i := slices.IndexFunc(known, func(t settable) bool { return t.name == name })
	if i < 0 {
		var names []string
		for _, t := range known {
			names = append(names, t.name)
		}
		return fmt.Errorf("there is no setting %q: choose from %s", name, strings.Join(names, ", "))
	}
	t := known[i]
	switch kind := t.kind(); {
	case name == MaxGraceSetting:
		s.MaxGraceNs = &value
	case kind == SettingDuration && value == t.unset:
		*t.duration(s) = 0
	case kind == SettingDuration && value == 0 && t.least == 0:
		*t.duration(s) = chosenZero
	case kind == SettingDuration && value == 0:
		return fmt.Errorf("%s 0s: must be %v to %v", name, nanoseconds(t.least), nanoseconds(t.most))
	case kind == SettingDuration:
		*t.duration(s) = value
	case kind == SettingCount && value >= 0 && value <= math.MaxUint32:
		*t.count(s) = uint32(value)
	case kind == SettingSize && value == t.unset: // so that equal settings are equal messages
		*t.size(s) = 0
	case kind == SettingSize && value > 0:
		*t.size(s) = value
	case kind == SettingSwitch && (value == 0 || value == 1):
		s.OrphanStop = value == 1
	case kind == SettingURL:
		*t.url(s) = c.GetText()
	case t.list != nil && value == 0 && c.GetText() == "": // a value in another field must not lift the limit
		*t.list(s) = c.GetList()
	case t.list != nil:
		return fmt.Errorf("setting %s takes its value in the field list", name)
	default:
		return fmt.Errorf("setting %s cannot be %d", name, value)
	}
	return nil
}

// resolve returns the timeouts that a world asks for; those that are 0 come from the settings.
func resolve(asked, settings *musterv1.Timeouts) *musterv1.Timeouts {
	pick := func(a, b int64) int64 {
		if a != 0 {
			return a
		}
		return b
	}
	return &musterv1.Timeouts{
		ReportIntervalNs: pick(asked.GetReportIntervalNs(), settings.ReportIntervalNs),
		LeaseNs:          pick(asked.GetLeaseNs(), settings.LeaseNs),
		StartNs:          pick(asked.GetStartNs(), settings.StartNs),
		EvictionNs:       pick(asked.GetEvictionNs(), settings.EvictionNs),
		DeliveryNs:       pick(asked.GetDeliveryNs(), settings.DeliveryNs),
		ProcTimeoutNs:    pick(asked.GetProcTimeoutNs(), settings.ProcTimeoutNs),
	}
}

// checkRanges returns an error that names the first setting outside its range.
func checkRanges(s *musterv1.Settings, settings []settable) error {
	for _, t := range settings {
		one, orNever := t.of(s), ""
		if one.Kind == SettingURL {
			if err := ValidateReceiver(one.Text); err != nil {
				return fmt.Errorf("%s %w", t.name, err)
			}
			continue
		}
		if err := checkList(one); err != nil {
			return err
		}
		if t.name == evictionTimeout {
			orNever = ", or -1ns for never"
		} else if t.name == MaxGraceSetting {
			orNever = ", or never"
		}
		if one.Kind == SettingSwitch || one.Value >= t.least && one.Value <= t.most || orNever != "" && one.Value == Never {
			continue
		}
		least, most := one, one
		least.Value, most.Value = t.least, t.most
		return fmt.Errorf("%s %v: must be %v to %v%s", t.name, one, least, most, orNever)
	}
	return nil
}

// maxLevels limits the keys of a SettingKeys.
const maxLevels = 8

// checkList checks the value of a setting that is in the field List.
func checkList(one Setting) error {
	if len(one.List) > maxList {
		return fmt.Errorf("%s has %d bytes: at most %d", one.Name, len(one.List), maxList)
	}
	switch {
	case one.List == "":
	case one.Name == xidClassesSetting:
		_, err := parseXidClasses(one.List)
		return err
	case one.Kind == SettingChoice && one.List != DevicesBySlot && one.List != DevicesAll:
		return fmt.Errorf("%s %+.80q: use %s or %s", one.Name, one.List, DevicesBySlot, DevicesAll)
	case one.Kind == SettingKeys:
		keys := strings.Split(one.List, ",")
		for i, key := range keys {
			if i == maxLevels || key == "" || strings.Contains(key, "=") || slices.Contains(keys[:i], key) {
				return fmt.Errorf("%s %+.80q: name up to %d keys of labels, each once and the widest first, such as zone,rack",
					one.Name, one.List, maxLevels)
			}
		}
	}
	return nil
}

// ValidateTimeouts returns an error that names the first timeout outside its range, or two that
// contradict each other. Two report intervals and a grace must fit in a lease, or healthy members
// expire after a leader change. A lease must not be longer than the delivery timeout: a silent
// member must expire before its orders count as undeliverable.
func ValidateTimeouts(t *musterv1.Timeouts, graceNs int64) error {
	if err := checkRanges(&musterv1.Settings{Timeouts: t, GraceNs: graceNs}, timeouts); err != nil {
		return err
	}
	switch {
	case 2*t.ReportIntervalNs+graceNs > t.LeaseNs:
		return fmt.Errorf("report interval %v and lease %v collide: twice the interval plus the grace of %v must fit in the lease",
			nanoseconds(t.ReportIntervalNs), nanoseconds(t.LeaseNs), nanoseconds(graceNs))
	case t.LeaseNs > t.DeliveryNs:
		return fmt.Errorf("lease %v and delivery timeout %v collide: the lease must not be longer", nanoseconds(t.LeaseNs), nanoseconds(t.DeliveryNs))
	}
	return nil
}

// ValidateSettings returns an error if settings are outside their ranges or contradict each other.
// Any settings that it accepts can be changed back.
func ValidateSettings(s *musterv1.Settings) error {
	if s.GetTimeouts() == nil {
		return errors.New("settings without timeouts")
	}
	if err := ValidateTimeouts(s.Timeouts, s.GraceNs); err != nil {
		return err
	}
	t := s.Timeouts
	if s.OrphanStop && (s.OrphanNs <= t.LeaseNs || t.EvictionNs != Never && s.OrphanNs > t.LeaseNs+t.EvictionNs) {
		return fmt.Errorf("orphan timeout %v and lease %v collide: it must be longer than the lease and at most lease plus eviction timeout",
			nanoseconds(s.OrphanNs), nanoseconds(t.LeaseNs))
	}
	return checkRanges(s, settings[len(timeouts):])
}

// applySet changes settings, all or none.
func (s *State) applySet(q *musterv1.SetRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		changed := proto.CloneOf(s.core.Settings)
		var names []string
		for _, c := range q.GetChanges() {
			if err := applyChange(changed, c, s.core.MachineVersion); err != nil {
				return refuseField(musterv1.Reason_REASON_INVALID, "changes", "%v", err)
			}
			names = append(names, c.GetName())
		}
		if err := ValidateSettings(changed); err != nil {
			return refuseField(musterv1.Reason_REASON_INVALID, "changes", "%v", err)
		}
		if !proto.Equal(changed, s.core.Settings) {
			s.beginNotify(s.core.Settings)
			s.core.Settings, s.entry.effects.Pool.Rules = changed, true
			s.reviewAllowances()
			for _, rec := range s.ended {
				s.armTimer(TimerRetention, rec)
			}
			for _, h := range sorted(s.pool.hosts) {
				s.forgetLater(h)
			}
			s.graceTimers()
			if slices.Contains(names, MaxGraceSetting) {
				s.applyMaxGrace()
			}
			s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "changed: " + strings.Join(names, ", ")})
			s.dropSurplusEnded()
			s.resizeEvents()
		}
		return &musterv1.Outcome{Body: &musterv1.Outcome_Set{Set: &musterv1.SetResponse{Settings: changed, Number: s.core.Number}}}
	})
}

// MaxGraceSetting names the setting that bounds how long worlds keep their hosts. It is absent in a
// cluster that comes from older rules, and Never where that was chosen. Neither cuts a grace.
const MaxGraceSetting = "max-grace"

// MaxGrace returns the setting max-grace; ok is false if there is none.
func MaxGrace(s *musterv1.Settings) (ns int64, ok bool) {
	if s == nil || s.MaxGraceNs == nil || *s.MaxGraceNs == Never {
		return Never, false
	}
	return *s.MaxGraceNs, true
}
