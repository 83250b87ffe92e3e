package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// A team has a quota of GPUs or slots. Its preemptible worlds may borrow beyond that, up to a
// maximum. Both are checked only when a world gets hosts, so a lower limit stops nothing that runs.

const (
	maxTeams = 4096
	// MaxWeight is the greatest weight of a team.
	MaxWeight = 1_000_000
)

// Holding is what the worlds of a team hold: all of them, and those that are not preemptible.
type Holding struct {
	All, Firm Room
	owners    *ownerRooms // see ByOwner
}

// With returns the holding after one of the team's worlds has got more room, or less.
func (h Holding) With(w *musterv1.WorldRecord, more Room) Holding {
	if OnlyReserved(w.Spec) {
		return h
	}
	if h.All = h.All.Plus(more); !w.Spec.GetPreemptible() {
		h.Firm = h.Firm.Plus(more)
	}
	if h.owners != nil {
		h.owners = &ownerRooms{owner: w.Owner, more: more, earlier: h.owners}
	}
	return h
}

// Limit is one of the limits of a team. The zero value is none.
type Limit struct {
	Unit    string // "GPU" or "slot"
	Most    int64
	Held    int64 // by the worlds to which it applies
	IsQuota bool  // preemptible worlds may exceed it
	PerUser bool  // it applies to the worlds of each owner

	// IsAmount equals IsQuota in each limit that Exceeds returns.
	//
	// Deprecated: Use IsQuota.
	IsAmount bool
}

// Holder names those in a team to whom the limit applies.
func (l Limit) Holder(team string) string {
	if l.PerUser {
		return "each user of team " + team
	}
	return "team " + team
}

// Exceeds returns the limit that keeps one of the team's worlds from getting more room. limits may
// be nil. The owner's limit comes first, since neither borrowing nor room in the team would help.
func (h Holding) Exceeds(limits *musterv1.TeamLimits, w *musterv1.WorldRecord, more Room) Limit {
	if limits == nil || OnlyReserved(w.Spec) {
		return Limit{}
	}
	check := func(most *uint32, held, more int64, unit string, isQuota bool) Limit {
		if most == nil || more == 0 || held+more <= int64(*most) || isQuota && w.Spec.GetPreemptible() {
			return Limit{}
		}
		return Limit{Unit: unit, Most: int64(*most), Held: held, IsQuota: isQuota, IsAmount: isQuota}
	}
	if LimitsUsers(limits) {
		own := h.owners.of(w.Owner)
		l := cmp.Or(check(limits.MaxGpusPerUser, own.GPUs, more.GPUs, "GPU", false),
			check(limits.MaxSlotsPerUser, own.Slots, more.Slots, "slot", false))
		if l != (Limit{}) {
			l.PerUser = true
			return l
		}
	}
	return cmp.Or(
		check(limits.MaxGpus, h.All.GPUs, more.GPUs, "GPU", false), check(limits.MaxSlots, h.All.Slots, more.Slots, "slot", false),
		check(limits.Gpus, h.Firm.GPUs, more.GPUs, "GPU", true), check(limits.Slots, h.Firm.Slots, more.Slots, "slot", true))
}

// limitsOf returns the limits of a team; nil if it has none.
func (s *State) limitsOf(team string) *musterv1.TeamLimits {
	rec, _ := s.teams.Get(team)
	return rec.GetLimits()
}

// defaultTime returns the time limit of a team's worlds that name none; 0 if they have none.
func (s *State) defaultTime(team string, spec *musterv1.WorldSpec) int64 {
	if OnlyReserved(spec) {
		return 0
	}
	limits := s.limitsOf(team)
	return cmp.Or(limits.GetDefaultTimeNs(), limits.GetMaxTimeNs())
}

// checkTeamLimits refuses a new world that its team could never start.
func (s *State) checkTeamLimits(team string, spec *musterv1.WorldSpec) *musterv1.Outcome {
	need := roomOfRank(spec).Times(int(Size(spec)))
	if l := (Holding{}).Exceeds(s.limitsOf(team), &musterv1.WorldRecord{Spec: spec}, need); l != (Limit{}) {
		n, remedy := need.Slots, "ask for fewer, or ask an administrator to run `muster team set`"
		if l.Unit == "GPU" {
			n = need.GPUs
		}
		if l.IsQuota {
			remedy = "add --preemptible to borrow, or ask for fewer"
		}
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.shape", "world %s could never start: it needs %s, and %s may hold %d; %s",
			spec.World, plural(uint32(n), l.Unit), l.Holder(team), l.Most, remedy)
	}
	return s.checkTeamTime("spec.time_limit_ns", team, spec, spec.GetTimeLimitNs())
}

// checkTeamTime refuses a time limit, or with 0 the lack of one, that the team does not allow.
func (s *State) checkTeamTime(field, team string, spec *musterv1.WorldSpec, limit int64) *musterv1.Outcome {
	most := s.limitsOf(team).GetMaxTimeNs()
	if most == 0 || limit != 0 && limit <= most || OnlyReserved(spec) {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "worlds of team %s may run for %v at most: give a --time within that",
		team, nanoseconds(most))
}

// applySetTeam changes the limits of a team.
func (s *State) applySetTeam(q *musterv1.SetTeamRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if !s.follows(teamsHaveLimits) {
			return refuseVersion1()
		}
		present, exists := s.teams.Get(q.GetTeam())
		rec, err := s.mergeTeam(present, q)
		switch {
		case LimitsUsers(q.GetLimits()) && !s.follows(usersHaveLimits), q.GetLimits().GetStopIdleAfterNs() != 0 && !s.follows(usageHasBusyGPUs):
			return refuseVersion2()
		case err != nil:
			return refuseField(musterv1.Reason_REASON_INVALID, "limits", "%v", err)
		case q.GetRemove() && !exists:
			return refuseField(musterv1.Reason_REASON_NOT_FOUND, "team", "team %s has no limits: `muster team list` lists the teams", rec.Team)
		case q.GetRemove():
			s.teams.Delete(rec.Team)
			s.entry.digest.dropped("team", present)
			s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "removed the limits of team " + rec.Team})
		case !exists && s.teams.Len() >= maxTeams:
			return refuse(musterv1.Reason_REASON_FULL, "%d teams have limits: remove some", s.teams.Len())
		case !proto.Equal(rec, present):
			s.teams.Set(rec.Team, rec)
			s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Team{Team: rec}})
			s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "changed the limits of team " + rec.Team})
		}
		s.entry.effects.Pool.Rules = true
		answer := &musterv1.SetTeamResponse{Team: s.viewTeam(rec.Team), Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetTeam{SetTeam: answer}}
	})
}

func refuseVersion2() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED, "this requires rules of version 3; see 'muster cluster upgrade-check'")
}

// mergeTeam returns the record of a team after a request. present may be nil.
func (s *State) mergeTeam(present *musterv1.TeamRecord, q *musterv1.SetTeamRequest) (*musterv1.TeamRecord, error) {
	limits := &musterv1.TeamLimits{}
	proto.Merge(limits, present.GetLimits())
	for _, name := range q.GetResetFields() {
		f := limits.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
		if f == nil || strings.HasSuffix(name, "_per_user") && !s.follows(usersHaveLimits) ||
			name == "stop_idle_after_ns" && !s.follows(usageHasBusyGPUs) {
			return nil, fmt.Errorf("there is no limit %+.80q to clear", name)
		}
		limits.ProtoReflect().Clear(f)
	}
	proto.Merge(limits, q.GetLimits())
	rec := &musterv1.TeamRecord{Team: q.GetTeam(), Limits: limits}
	return rec, checkTeamRecord(rec)
}

// checkTeamRecord returns an error if limits are out of range or contradict each other.
func checkTeamRecord(rec *musterv1.TeamRecord) error {
	if out := checkAccessName("team", rec.Team); out != nil {
		return errors.New(out.GetRefusal().GetMessage())
	}
	l := rec.Limits
	isTime := func(ns int64) bool { return ns == 0 || ns >= second && ns <= year }
	isBelow := func(most, quota *uint32) bool { return most != nil && quota != nil && *most < *quota }
	switch {
	case l == nil || !fits(rec, MaxName):
		return errBounds
	case isBelow(l.MaxGpus, l.Gpus):
		return fmt.Errorf("max-gpus %d is below gpus %d: the maximum includes the amount", *l.MaxGpus, *l.Gpus)
	case isBelow(l.MaxSlots, l.Slots):
		return fmt.Errorf("max-slots %d is below slots %d: the maximum includes the amount", *l.MaxSlots, *l.Slots)
	case isBelow(l.MaxGpus, l.MaxGpusPerUser):
		return fmt.Errorf("max-gpus-per-user %d exceeds the team's max-gpus %d: change one of them", *l.MaxGpusPerUser, *l.MaxGpus)
	case isBelow(l.MaxSlots, l.MaxSlotsPerUser):
		return fmt.Errorf("max-slots-per-user %d exceeds the team's max-slots %d: change one of them", *l.MaxSlotsPerUser, *l.MaxSlots)
	case l.Weight > MaxWeight:
		return fmt.Errorf("weight %d: at most %d", l.Weight, MaxWeight)
	case !isTime(l.DefaultTimeNs) || !isTime(l.MaxTimeNs):
		return fmt.Errorf("default-time %v, max-time %v: must be 1s to 365 days", nanoseconds(l.DefaultTimeNs), nanoseconds(l.MaxTimeNs))
	case !isTime(l.StopIdleAfterNs):
		return fmt.Errorf("stop-idle-after %v: must be 1s to 365 days", nanoseconds(l.StopIdleAfterNs))
	case l.MaxTimeNs != 0 && l.DefaultTimeNs > l.MaxTimeNs:
		return fmt.Errorf("default-time %v exceeds max-time %v: change both", nanoseconds(l.DefaultTimeNs), nanoseconds(l.MaxTimeNs))
	}
	return nil
}

func (s *State) viewTeam(name string) *musterv1.TeamView {
	held := s.held[name].All
	return &musterv1.TeamView{Team: name, Limits: s.limitsOf(name), Gpus: uint32(held.GPUs), Slots: uint32(held.Slots)}
}

// A team may also limit what the worlds of each owner hold together, preemptible or not.

// Owned is the room of each owner, by team. It has no entry that is zero.
type Owned map[string]map[string]Room

// Add counts that a world has got more room, or less.
func (o Owned) Add(w *musterv1.WorldRecord, more Room) {
	if w.Team == "" || OnlyReserved(w.Spec) || more == (Room{}) {
		return
	}
	if o[w.Team] == nil {
		o[w.Team] = map[string]Room{}
	}
	owners := o[w.Team]
	if owners[w.Owner] = owners[w.Owner].Plus(more); owners[w.Owner] == (Room{}) {
		delete(owners, w.Owner)
	}
	if len(owners) == 0 {
		delete(o, w.Team)
	}
}

// ownerRooms is the room of each owner of a team, as a list of changes that ends with a map.
// Callers derive many holdings from one, and so need not copy that map.
type ownerRooms struct {
	owner   string
	more    Room
	earlier *ownerRooms
	start   map[string]Room
}

// of returns the room of an owner. o may be nil.
func (o *ownerRooms) of(owner string) (room Room) {
	for ; o != nil; o = o.earlier {
		if o.earlier == nil {
			room = room.Plus(o.start[owner])
		} else if o.owner == owner {
			room = room.Plus(o.more)
		}
	}
	return room
}

// ByOwner returns a holding that also counts the room of each owner, from some amounts on. To any
// other holding, owners hold nothing.
func (h Holding) ByOwner(start map[string]Room) Holding {
	h.owners = &ownerRooms{start: start}
	return h
}

// LimitsUsers reports whether limits, which may be nil, include one for each user.
func LimitsUsers(l *musterv1.TeamLimits) bool {
	return l != nil && (l.MaxGpusPerUser != nil || l.MaxSlotsPerUser != nil)
}

// holdingOf returns what a team and its owners hold. It is valid until a place changes.
func (s *State) holdingOf(team string) Holding {
	if !LimitsUsers(s.limitsOf(team)) {
		return s.held[team]
	}
	return s.held[team].ByOwner(s.owned[team])
}
