package statefile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Change is one difference between two states.
type Change struct {
	// Action is "added", "removed" or "changed".
	Action string `json:"action"`
	// Kind is "system", "setting", "world", "ended world", "job", "host", "team" or KindIdentity.
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Detail string `json:"detail"`
}

// KindIdentity marks a change of an identity. A restore usually leaves identities as they are.
const KindIdentity = "identity"

// Diff returns the changes that lead from a to b. It ignores what changes by itself: clocks,
// reports, progress, usage, history and events. It also ignores the cluster's id and servers.
func Diff(a, b *Summary) []Change {
	changes := []Change{}
	changed := func(kind, name, detail string) {
		if detail != "" {
			changes = append(changes, Change{"changed", kind, name, detail})
		}
	}
	changed("system", "phase", transition("", fsm.PhaseName(a.Core.Phase), fsm.PhaseName(b.Core.Phase)))
	changed("system", "detached procs", a.detached.diff(b.detached))
	after := b.settings()
	for i, before := range a.settings() {
		listDiffers := before.List != after[i].List && before.String() != after[i].String()
		if before.Value != after[i].Value || listDiffers {
			changed("setting", before.Name, fmt.Sprintf("%s -> %s", before, after[i]))
		}
	}
	if a.Core.Settings.Notify != b.Core.Settings.Notify {
		changed("setting", "notify", "URL differs") // the URL may be secret
	}
	return append(changes, slices.Concat(
		compare("world", a.Worlds, b.Worlds, (*World).describe, (*World).diff),
		compare("ended world", a.Ended, b.Ended, (*World).Status, (*World).diff),
		compare("job", a.Jobs, b.Jobs, (*Job).Status, (*Job).diff),
		compare("host", a.Hosts, b.Hosts, func(*musterv1.HostRecord) string { return "" }, diffHost),
		compare("team", a.Teams, b.Teams, func(*musterv1.TeamRecord) string { return "" }, diffTeam),
		compare(KindIdentity, a.Identities, b.Identities, func(*musterv1.AccessRecord) string { return "" }, diffIdentity),
	)...)
}

// settings lists the settings of a state. A state with rules of version 1 lacks two of them. They
// get their defaults here, as in an upgrade, so that an upgrade does not show as a change.
func (s *Summary) settings() []fsm.Setting {
	settings := proto.CloneOf(s.Core.Settings)
	if defaults := fsm.DefaultSettings(); s.Core.MachineVersion < fsm.LeaderSchedules {
		settings.MinRunNs, settings.PreemptWaitNs = defaults.MinRunNs, defaults.PreemptWaitNs
	}
	return fsm.ListSettings(settings)
}

// compare returns the changes between two tables, sorted by name.
func compare[T any](kind string, a, b map[string]*T, describe func(*T) string, diff func(a, b *T) string) (changes []Change) {
	for name, before := range a {
		if after := b[name]; after == nil {
			changes = append(changes, Change{"removed", kind, name, describe(before)})
		} else if detail := diff(before, after); detail != "" {
			changes = append(changes, Change{"changed", kind, name, detail})
		}
	}
	for name, after := range b {
		if a[name] == nil {
			changes = append(changes, Change{"added", kind, name, describe(after)})
		}
	}
	slices.SortFunc(changes, func(a, b Change) int { return cmp.Compare(a.Name, b.Name) })
	return changes
}

func (w *World) describe() string { return fmt.Sprintf("%s; procs: %d", w.Status(), w.Procs()) }

func (w *World) diff(to *World) string {
	return join(
		transition("generation ", w.Generation, to.Generation),
		transition("", w.Status(), to.Status()),
		transition("attempt ", w.Attempt, to.Attempt),
		transition("team ", w.Team, to.Team),
		differs("spec differs", w.Spec, to.Spec),
		differs("timeouts differ", w.Timeouts, to.Timeouts),
		differs("hold or begin time differs", w.Deferral, to.Deferral),
		// Omits 107 fields: the records only wrap the labels for the comparison.
		differs("labels differ", &musterv1.WorldRecord{Labels: w.Labels}, &musterv1.WorldRecord{Labels: to.Labels}),
		transition("owner ", w.Owner, to.Owner),
		w.members.diff(to.members),
	)
}

func (m members) diff(to members) string {
	removed, changed := 0, 0
	for place, before := range m {
		if after, found := to[place]; !found {
			removed++
		} else if after != before {
			changed++
		}
	}
	added := len(to) - len(m) + removed
	if added+removed+changed == 0 {
		return ""
	}
	return fmt.Sprintf("procs: %d added, %d removed, %d changed", added, removed, changed)
}

func diffHost(a, b *musterv1.HostRecord) string {
	cordon := func(h *musterv1.HostRecord) *musterv1.Scheduling {
		s := &musterv1.Scheduling{}
		proto.Merge(s, h.Scheduling)
		s.SinceNs = 0 // a restore shifts this time, so ignore it
		return s
	}
	return join(
		differs("spec differs", a.Spec, b.Spec),
		differs("cordon differs", cordon(a), cordon(b)),
		transition("owner ", a.Owner, b.Owner))
}

func diffTeam(a, b *musterv1.TeamRecord) string { return differs("limits differ", a.Limits, b.Limits) }

func diffIdentity(a, b *musterv1.AccessRecord) string {
	return join(
		differs("rights differ", a.Grant, b.Grant), differs("credential differs", a.Credential, b.Credential),
		transition("certificate ", a.Certificate, b.Certificate), transition("revoked ", a.Revoked != 0, b.Revoked != 0),
	)
}

// transition shows an old and a new value. It is empty if they are equal.
func transition[T comparable](prefix string, a, b T) string {
	if a == b {
		return ""
	}
	return fmt.Sprintf("%s%v -> %v", prefix, a, b)
}

// differs returns text, unless the messages are equal.
func differs(text string, a, b proto.Message) string {
	if proto.Equal(a, b) {
		return ""
	}
	return text
}

func join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), "; ")
}
