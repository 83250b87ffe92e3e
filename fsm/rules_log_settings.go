package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The settings of a cluster.
//
// Settings are part of the replicated state. The first leader takes them from its flags, and after
// that a SetRequest changes them. Each setting is a row of the table settingRows, with its name,
// its range and its field in musterv1.Settings. Within those ranges a cluster can always be
// operated, so a bad choice can be taken back.
//
// A SetRequest changes all its settings or none (applySet):
//
//  1. Each change is written to a copy of the settings (applySettingChange). The name must exist
//     under the present rules, and the value must be of the setting's kind.
//  2. The copy is checked as a whole: first the timeouts, then the other ranges (ValidateSettings).
//  3. If the copy differs, it replaces the settings, and the state adapts (replaceSettings). Worlds
//     and members that exist keep their timeouts.
//
// A field usually stores the value itself. These are the exceptions:
//
//	setting                     the field has    which means
//	a row with a default        0                the default, also in a state from older rules
//	a duration with a default   explicitZero     0
//	eviction-timeout            Never            no eviction
//	max-grace                   nil or Never     no limit
//
// Scripts: set.txt and retention.txt.

// applySet changes settings, all or none. A request that changes no value emits no event.
func (s *State) applySet(q *musterv1.SetRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		changed := proto.CloneOf(s.core.Settings)
		var names []string
		for _, c := range q.GetChanges() {
			if err := applySettingChange(changed, c, s.core.MachineVersion); err != nil {
				return refuseField(musterv1.Reason_REASON_INVALID, "changes", "%v", err)
			}
			names = append(names, c.GetName())
		}
		if err := ValidateSettings(changed); err != nil {
			return refuseField(musterv1.Reason_REASON_INVALID, "changes", "%v", err)
		}
		if !proto.Equal(changed, s.core.Settings) {
			s.replaceSettings(changed, names)
		}
		answer := &musterv1.SetResponse{Settings: changed, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_Set{Set: answer}}
	})
}

// replaceSettings puts valid settings in force, and adapts the state to them. names lists the
// settings that the request has named.
func (s *State) replaceSettings(changed *musterv1.Settings, names []string) {
	s.skipEventsWithoutReceiver(s.core.Settings)
	s.core.Settings = changed
	s.entry.effects.Pool.Rules = true
	s.reviewAllowances()

	// A shorter retention, grace or max-grace makes deadlines earlier, which the leader must learn.
	for _, rec := range s.ended {
		s.armTimer(TimerRetention, rec)
	}
	for _, h := range sorted(s.pool.hosts) {
		s.armForgetHost(h)
	}
	s.reportTimersInGrace()
	if slices.Contains(names, MaxGraceSetting) {
		s.applyMaxGrace()
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "changed: " + strings.Join(names, ", ")})

	// Smaller limits of tables apply at once.
	s.dropSurplusEnded()
	s.resizeEvents()
}

// Values and defaults.

// Durations in nanoseconds, the unit of the cluster clock.
const (
	second = int64(time.Second)
	hour   = int64(time.Hour)
	day    = 24 * hour
	year   = 365 * day
)

// nanoseconds returns ns as a duration, which texts print with its unit.
func nanoseconds(ns int64) time.Duration { return time.Duration(ns) }

// Never is the value of an eviction timeout or a max-grace that is switched off.
const Never = int64(-1)

// DiskFence is how long a write to a node's log may take before the node stops leading and voting.
// It is the same on every node, since leases must be longer.
const DiskFence = 2 * time.Second

// DefaultPromoteAfterNs applies while promote-after is not set, so also under older rules.
const DefaultPromoteAfterNs = day

// The values of the setting unrequested-devices. In a state from version 1 the setting is empty,
// which means DevicesAll.
const (
	DevicesBySlot = "slot"
	DevicesAll    = "all"
)

// The values of the setting visibility. Its field is empty for visibleToTeam.
const (
	visibleToPool = "pool"
	visibleToTeam = "team"
)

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

// MaxGraceSetting names the setting that bounds how long worlds keep their hosts. The setting is
// absent in a cluster that comes from older rules, and an operator may set it to Never. In both
// cases no grace is cut short.
const MaxGraceSetting = "max-grace"

// MaxGrace returns the setting max-grace. If that sets no limit, it returns Never and false.
func MaxGrace(s *musterv1.Settings) (ns int64, ok bool) {
	if s == nil || s.MaxGraceNs == nil || *s.MaxGraceNs == Never {
		return Never, false
	}
	return *s.MaxGraceNs, true
}

// resolveTimeouts returns the timeouts of a world: those that its spec asks for, and the cluster's
// defaults where the spec has 0. asked may be nil.
func resolveTimeouts(asked, defaults *musterv1.Timeouts) *musterv1.Timeouts {
	return &musterv1.Timeouts{
		ReportIntervalNs: cmp.Or(asked.GetReportIntervalNs(), defaults.ReportIntervalNs),
		LeaseNs:          cmp.Or(asked.GetLeaseNs(), defaults.LeaseNs),
		StartNs:          cmp.Or(asked.GetStartNs(), defaults.StartNs),
		EvictionNs:       cmp.Or(asked.GetEvictionNs(), defaults.EvictionNs),
		DeliveryNs:       cmp.Or(asked.GetDeliveryNs(), defaults.DeliveryNs),
		ProcTimeoutNs:    cmp.Or(asked.GetProcTimeoutNs(), defaults.ProcTimeoutNs),
	}
}

// The table of settings.

// SettingKind is the kind of a setting's value.
type SettingKind uint8

// Kinds of settings.
const (
	SettingDuration SettingKind = iota // nanoseconds; an eviction timeout and max-grace may be Never
	SettingCount
	SettingSwitch // 0 or 1
	SettingURL    // text, may be empty
	SettingList   // addresses with commas between them; empty stands for any
	SettingKeys   // keys of labels, Xids or a partition, with commas; empty stands for none
	SettingChoice // one of two words; see ChoicesOfSetting
	SettingSize   // bytes
)

// Setting is a setting with its value. Its name is also the name of the server's flag.
type Setting struct {
	Name  string
	Kind  SettingKind
	Value int64  // the value of a duration, count, switch or size
	Text  string // the value of a SettingURL
	List  string // the value of a SettingList, SettingKeys or SettingChoice
}

// settingRow describes one setting.
type settingRow struct {
	name        string
	least, most int64 // the range of a duration, count or size

	// One of these functions returns the setting's field, and so gives its kind. Two settings have
	// none, and the code names their fields: the only switch, orphan-stop, and max-grace.
	duration func(*musterv1.Settings) *int64
	count    func(*musterv1.Settings) *uint32
	url      func(*musterv1.Settings) *string
	list     func(*musterv1.Settings) *string
	size     func(*musterv1.Settings) *int64

	defaultValue int64       // with size or duration: the default, for which the field has 0
	listKind     SettingKind // with list: SettingList, SettingKeys or SettingChoice
	since        uint32      // the gate that has added the setting; 0 if all rules have it
}

const (
	evictionTimeoutSetting  = "eviction-timeout"
	orphanStopSetting       = "orphan-stop"
	defaultPartitionSetting = "default-partition"
	visibilitySetting       = "visibility"
)

// ChoicesOfSetting returns the two values of a SettingChoice. An empty field stands for ifEmpty.
func ChoicesOfSetting(name string) (other, ifEmpty string) {
	if name == visibilitySetting {
		return visibleToPool, visibleToTeam
	}
	return DevicesBySlot, DevicesAll
}

// timeoutRows has the settings that a world may override, and the grace, which must agree with
// them.
var timeoutRows = []settingRow{{
	name: "report-interval", least: second / 10, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.ReportIntervalNs },
}, {
	name: "lease", least: int64(DiskFence) + second, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.LeaseNs },
}, {
	name: "grace", most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.GraceNs },
}, {
	name: "delivery-timeout", least: second, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.DeliveryNs },
}, {
	name: "start-timeout", least: second, most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.StartNs },
}, {
	name: evictionTimeoutSetting, least: second, most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.EvictionNs },
}, {
	name: "proc-timeout", least: second / 10, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.Timeouts.ProcTimeoutNs },
}}

// settingRows has all settings, in the order in which they are listed and checked.
var settingRows = slices.Concat(timeoutRows, []settingRow{{
	name: "stop-margin", most: hour,
	duration: func(s *musterv1.Settings) *int64 { return &s.StopMarginNs },
}, {
	name: "reserve-after", most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.ReserveAfterNs },
}, {
	name: "max-host-failures", most: maxListedHostFailures,
	count: func(s *musterv1.Settings) *uint32 { return &s.MaxHostFailures },
}, {
	name: "shared-members", least: 2, most: 1 << 30,
	count: func(s *musterv1.Settings) *uint32 { return &s.SharedMembers },
}, {
	name: "orphan-timeout", most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.OrphanNs },
}, {
	name: orphanStopSetting,
}, {
	name: "brake-percent", least: 1, most: 100,
	count: func(s *musterv1.Settings) *uint32 { return &s.BrakePercent },
}, {
	name: "brake-minimum", most: id.MaxProcs,
	count: func(s *musterv1.Settings) *uint32 { return &s.BrakeMinimum },
}, {
	name: "request-window", least: 10 * second, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.RequestWindowNs },
}, {
	name: "request-table", least: 1000, most: 1 << 20,
	count: func(s *musterv1.Settings) *uint32 { return &s.RequestTableSize },
}, {
	name: "retention", most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.RetentionNs },
}, {
	// The limit is low because a join of an unknown world searches all ended worlds.
	name: "ended-worlds", most: 10_000,
	count: func(s *musterv1.Settings) *uint32 { return &s.EndedWorlds },
}, {
	name: "events", least: 100, most: 100_000,
	count: func(s *musterv1.Settings) *uint32 { return &s.Events },
}, {
	name: "world-events", least: 1, most: 1000,
	count: func(s *musterv1.Settings) *uint32 { return &s.WorldEvents },
}, {
	name: "notify",
	url:  func(s *musterv1.Settings) *string { return &s.Notify },
}, {
	name: "notify-allow", since: limitsReceivers, listKind: SettingList,
	list: func(s *musterv1.Settings) *string { return &s.NotifyAllow },
}, {
	name: "unrequested-devices", since: LeaderSchedules, listKind: SettingChoice,
	list: func(s *musterv1.Settings) *string { return &s.UnrequestedDevices },
}, {
	name: "topology", since: LeaderSchedules, listKind: SettingKeys,
	list: func(s *musterv1.Settings) *string { return &s.Topology },
}, {
	name: "min-run", since: LeaderSchedules, most: year,
	duration: func(s *musterv1.Settings) *int64 { return &s.MinRunNs },
}, {
	name: "preempt-wait", since: LeaderSchedules, most: day,
	duration: func(s *musterv1.Settings) *int64 { return &s.PreemptWaitNs },
}, {
	name: MaxGraceSetting, since: BoundsHolding, most: day,
}, {
	name: "upload-limit", since: StoresUploads, least: 1 << 10, most: maxUploadLimit, defaultValue: defaultUploadLimit,
	size: func(s *musterv1.Settings) *int64 { return &s.UploadLimitBytes },
}, {
	name: "upload-space", since: StoresUploads, least: 1 << 10, most: 1 << 40, defaultValue: defaultUploadSpace,
	size: func(s *musterv1.Settings) *int64 { return &s.UploadSpaceBytes },
}, {
	name: "promote-after", since: worldsArePromoted, least: second, most: year, defaultValue: DefaultPromoteAfterNs,
	duration: func(s *musterv1.Settings) *int64 { return &s.PromoteAfterNs },
}, {
	name: "history", since: jobsLeaveHistory, most: 10 * year, defaultValue: defaultHistoryNs,
	duration: func(s *musterv1.Settings) *int64 { return &s.HistoryNs },
}, {
	name: xidClassesSetting, since: gpusFail, listKind: SettingKeys,
	list: func(s *musterv1.Settings) *string { return &s.XidClasses },
}, {
	name: defaultPartitionSetting, since: partitionsHaveDefault, listKind: SettingKeys,
	list: func(s *musterv1.Settings) *string { return &s.DefaultPartition },
}, {
	name: visibilitySetting, since: poolMayBeVisible, listKind: SettingChoice,
	list: func(s *musterv1.Settings) *string { return &s.Visibility },
}})

// kind returns the kind of the setting's value.
func (row settingRow) kind() SettingKind {
	switch {
	case row.duration != nil || row.name == MaxGraceSetting:
		return SettingDuration
	case row.count != nil:
		return SettingCount
	case row.size != nil:
		return SettingSize
	case row.url != nil:
		return SettingURL
	case row.list != nil:
		return row.listKind
	}
	return SettingSwitch
}

// Reading and writing one setting.

// explicitZero stores a duration of 0 in a field whose 0 stands for the default.
const explicitZero = math.MinInt64

// read returns the setting with the value that it has in s.
func (row settingRow) read(s *musterv1.Settings) Setting {
	setting := Setting{Name: row.name, Kind: row.kind()}
	switch setting.Kind {
	case SettingDuration:
		setting.Value = row.readDuration(s)
	case SettingCount:
		setting.Value = int64(*row.count(s))
	case SettingSize:
		setting.Value = cmp.Or(*row.size(s), row.defaultValue)
	case SettingSwitch:
		if s.OrphanStop {
			setting.Value = 1
		}
	case SettingURL:
		setting.Text = *row.url(s)
	case SettingList, SettingKeys, SettingChoice:
		setting.List = *row.list(s)
	}
	return setting
}

// readDuration returns the value that a SettingDuration has in s.
func (row settingRow) readDuration(s *musterv1.Settings) int64 {
	if row.name == MaxGraceSetting {
		ns, _ := MaxGrace(s)
		return ns
	}
	stored := *row.duration(s)
	if row.defaultValue != 0 && stored == explicitZero {
		return 0
	}
	return cmp.Or(stored, row.defaultValue)
}

// applySettingChange is ApplyChange for the settings that a version of the rules has. It returns an
// error if there is no such setting, or if its field cannot store the value.
func applySettingChange(s *musterv1.Settings, c *musterv1.SettingChange, version uint32) error {
	row, err := findSettingRow(c.GetName(), version)
	if err != nil {
		return err
	}
	kind, value := row.kind(), c.GetValue()
	switch {
	case kind == SettingDuration:
		return row.writeDuration(s, value)
	case kind == SettingCount && value >= 0 && value <= math.MaxUint32:
		*row.count(s) = uint32(value)
	case kind == SettingSize && value == row.defaultValue: // so that equal settings are equal messages
		*row.size(s) = 0
	case kind == SettingSize && value > 0:
		*row.size(s) = value
	case kind == SettingSwitch && value == 0:
		s.OrphanStop = false
	case kind == SettingSwitch && value == 1:
		s.OrphanStop = true
	case kind == SettingURL:
		*row.url(s) = c.GetText()
	case row.list != nil:
		// A value in the wrong field would empty the list, and an empty notify-allow has no limit.
		if value != 0 || c.GetText() != "" {
			return fmt.Errorf("setting %s takes its value in the field list", row.name)
		}
		*row.list(s) = c.GetList()
		if s.Visibility == visibleToTeam { // so that equal settings are equal messages
			s.Visibility = ""
		}
	default:
		return fmt.Errorf("setting %s cannot be %d", row.name, value)
	}
	return nil
}

// findSettingRow returns the row of a name, among the settings that a version of the rules has.
func findSettingRow(name string, version uint32) (settingRow, error) {
	var known []string
	for _, row := range settingRows {
		if row.since > version {
			continue
		}
		if row.name == name {
			return row, nil
		}
		known = append(known, row.name)
	}
	return settingRow{}, fmt.Errorf("there is no setting %q: choose from %s", name, strings.Join(known, ", "))
}

// writeDuration stores the value of a SettingDuration in s.
func (row settingRow) writeDuration(s *musterv1.Settings, ns int64) error {
	switch {
	case row.name == MaxGraceSetting:
		s.MaxGraceNs = &ns
	case ns == row.defaultValue: // the default, or 0 for a setting without one
		*row.duration(s) = 0
	case ns != 0:
		*row.duration(s) = ns
	case row.least == 0:
		*row.duration(s) = explicitZero
	default: // 0 is outside the range, and the field would read as the default
		return fmt.Errorf("%s 0s: must be %v to %v", row.name, nanoseconds(row.least), nanoseconds(row.most))
	}
	return nil
}

// Checking settings.

// ValidateSettings returns an error if settings are outside their ranges or contradict each other.
// Any settings that it accepts can be changed back.
func ValidateSettings(s *musterv1.Settings) error {
	if s.GetTimeouts() == nil {
		return errors.New("settings without timeouts")
	}
	if err := ValidateTimeouts(s.Timeouts, s.GraceNs); err != nil {
		return err
	}
	if s.OrphanStop && !isValidOrphanTimeout(s.OrphanNs, s.Timeouts) {
		return fmt.Errorf(
			"orphan timeout %v and lease %v collide: it must be longer than the lease and at most lease plus eviction timeout",
			nanoseconds(s.OrphanNs), nanoseconds(s.Timeouts.LeaseNs))
	}
	return checkSettingRows(s, settingRows[len(timeoutRows):])
}

// isValidOrphanTimeout checks the time after which a member without a leader ends itself. That must
// happen after its lease has ended, and not later than the eviction of its world.
func isValidOrphanTimeout(orphanNs int64, t *musterv1.Timeouts) bool {
	if orphanNs <= t.LeaseNs {
		return false
	}
	return t.EvictionNs == Never || orphanNs <= t.LeaseNs+t.EvictionNs
}

// ValidateTimeouts returns an error that names the first timeout outside its range, or two that
// contradict each other. Two report intervals and a grace must fit in a lease, or healthy members
// expire after a leader change. A lease must not be longer than the delivery timeout: a silent
// member must expire before its orders count as undeliverable.
func ValidateTimeouts(t *musterv1.Timeouts, graceNs int64) error {
	if err := checkSettingRows(&musterv1.Settings{Timeouts: t, GraceNs: graceNs}, timeoutRows); err != nil {
		return err
	}
	switch {
	case 2*t.ReportIntervalNs+graceNs > t.LeaseNs:
		return fmt.Errorf(
			"report interval %v and lease %v collide: twice the interval plus the grace of %v must fit in the lease",
			nanoseconds(t.ReportIntervalNs), nanoseconds(t.LeaseNs), nanoseconds(graceNs))
	case t.LeaseNs > t.DeliveryNs:
		return fmt.Errorf("lease %v and delivery timeout %v collide: the lease must not be longer",
			nanoseconds(t.LeaseNs), nanoseconds(t.DeliveryNs))
	}
	return nil
}

// checkSettingRows returns an error that names the first of rows whose value in s is not allowed.
func checkSettingRows(s *musterv1.Settings, rows []settingRow) error {
	for _, row := range rows {
		if err := row.check(row.read(s)); err != nil {
			return err
		}
	}
	return nil
}

// check returns an error if the row does not allow the value of setting.
func (row settingRow) check(setting Setting) error {
	switch setting.Kind {
	case SettingSwitch:
		return nil
	case SettingURL:
		if err := ValidateReceiver(setting.Text); err != nil {
			return fmt.Errorf("%s %w", row.name, err)
		}
		return nil
	case SettingList, SettingKeys, SettingChoice:
		return checkSettingList(setting)
	default:
		return row.checkRange(setting)
	}
}

// checkRange returns an error if a duration, count or size is outside its range. The error prints
// the values with Setting.String.
func (row settingRow) checkRange(setting Setting) error {
	if setting.Value >= row.least && setting.Value <= row.most {
		return nil
	}
	orNever := "" // stays empty if the setting cannot be Never
	switch row.name {
	case evictionTimeoutSetting:
		orNever = ", or -1ns for never"
	case MaxGraceSetting:
		orNever = ", or never"
	}
	if orNever != "" && setting.Value == Never {
		return nil
	}
	least, most := setting, setting
	least.Value, most.Value = row.least, row.most
	return fmt.Errorf("%s %v: must be %v to %v%s", row.name, setting, least, most, orNever)
}

const (
	// maxSettingListBytes limits a value in the field Setting.List.
	maxSettingListBytes = 2048
	// maxTopologyLevels limits the keys of the setting topology.
	maxTopologyLevels = 8
)

// checkSettingList checks a setting whose value is in the field List. The empty value is always
// allowed. Of the addresses in a SettingList, only the length is checked.
func checkSettingList(setting Setting) error {
	name, list := setting.Name, setting.List
	other, ifEmpty := ChoicesOfSetting(name)
	switch {
	case len(list) > maxSettingListBytes:
		return fmt.Errorf("%s has %d bytes: at most %d", name, len(list), maxSettingListBytes)
	case list == "":
		return nil
	case name == xidClassesSetting:
		_, err := parseXidClasses(list)
		return err
	case name == defaultPartitionSetting:
		return checkDefaultPartition(list)
	case setting.Kind == SettingChoice && list != other && list != ifEmpty:
		return fmt.Errorf("%s %+.80q: use %s or %s", name, list, other, ifEmpty)
	case setting.Kind == SettingKeys && !areTopologyKeys(strings.Split(list, ",")):
		return fmt.Errorf("%s %+.80q: name up to %d keys of labels, each once and the widest first, such as zone,rack",
			name, list, maxTopologyLevels)
	}
	return nil
}

// checkDefaultPartition returns an error unless a text can be the name of one partition.
func checkDefaultPartition(partition string) error {
	const maxBytes = 255
	isForbidden := func(r rune) bool { return r <= ' ' || strings.ContainsRune(",=*", r) }
	if len(partition) > maxBytes || strings.ContainsFunc(partition, isForbidden) {
		return fmt.Errorf("%s %+.80q: name one partition of at most %d bytes, such as gpu, or none",
			defaultPartitionSetting, partition, maxBytes)
	}
	return nil
}

// areTopologyKeys reports whether keys are at most maxTopologyLevels different keys of labels.
func areTopologyKeys(keys []string) bool {
	if len(keys) > maxTopologyLevels {
		return false
	}
	for i, key := range keys {
		if key == "" || strings.Contains(key, "=") || slices.Contains(keys[:i], key) {
			return false
		}
	}
	return true
}

// String returns the value as `muster cluster set` accepts it.
func (s Setting) String() string {
	switch s.Kind {
	case SettingURL:
		return cmp.Or(s.Text, "none")
	case SettingList:
		return cmp.Or(s.List, "any")
	case SettingKeys:
		return cmp.Or(s.List, "none")
	case SettingChoice:
		_, ifEmpty := ChoicesOfSetting(s.Name)
		return cmp.Or(s.List, ifEmpty)
	case SettingSwitch:
		return strconv.FormatBool(s.Value == 1)
	case SettingCount:
		return strconv.FormatInt(s.Value, 10)
	case SettingSize:
		return exactSize(s.Value)
	default: // SettingDuration
		if s.Value == Never {
			return "never"
		}
		return time.Duration(s.Value).String()
	}
}
