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

// An administrator can limit the room and the time that the worlds of a team get.
//
// The allocation of a world is the room of its places. The allocation of a team is the sum over its
// worlds, and its type is Holding. Worlds that take only reserved hosts do not count, and no limit
// applies to them.
//
// Each limit on room exists for GPUs and for slots. Holding.Exceeds checks the limits in this
// order, GPUs before slots, and the first one that is exceeded is the answer:
//
//	limit               counts                       applies to
//	max-gpus-per-user   the worlds of one owner      every world
//	max-gpus            all worlds of the team       every world
//	gpus (the quota)    worlds that are not          worlds that are not preemptible;
//	                    preemptible                  the others may borrow beyond it
//
// The allowance of a user replaces the first of these for a time (rules_pool_user_allowances.go).
//
// The limits on room apply when a world gets hosts, so a lower limit stops nothing that runs. A new
// world is refused if it exceeds a limit all by itself (checkTeamLimits).
//
// A team may also have a default and a maximum for the time limit of its worlds (defaultTimeLimit,
// checkTeamTime). Its weight is for the scheduler, and rules_pool_gpu_idle.go applies
// stop-idle-after. rules_pool_default_resources.go applies its defaults for CPUs and memory.
//
// Scripts: team_limits.txt, team_users.txt, team_idle_reset.txt, jobs_teams.txt.

// Setting the limits.

const (
	// maxTeams bounds the teams that have limits.
	maxTeams = 4096
	// MaxWeight is the greatest weight of a team.
	MaxWeight = 1_000_000
)

// applySetTeam changes the limits of a team, or the allowance of one of its users.
func (s *State) applySetTeam(q *musterv1.SetTeamRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		switch {
		case !s.follows(teamsHaveLimits):
			return refuseVersion1()
		case LimitsUsers(q.GetLimits()) && !s.follows(usersHaveLimits):
			return refuseVersion2()
		case q.GetLimits().GetStopIdleAfterNs() != 0 && !s.follows(usageHasBusyGPUs):
			return refuseVersion2()
		case HasDefaultResources(q.GetLimits()) && !s.follows(teamsHaveDefaultResources):
			return refuseVersion5()
		case q.GetLimits().GetShareOutput() && !s.follows(personalJobsAreClosed):
			return refuse(musterv1.Reason_REASON_UNSUPPORTED,
				"sharing output requires rules of version 8; until then, every team shares it")
		case changesAllowance(q) && !s.follows(usersHaveAllowances):
			return refuse(musterv1.Reason_REASON_UNSUPPORTED,
				"allowances require rules of version 7; see 'muster cluster upgrade-check'")
		}
		change := s.changeLimits
		if changesAllowance(q) {
			change = s.changeAllowance
		}
		hadAllowances := len(s.limitsOf(q.GetTeam()).GetAllowances()) > 0
		if out := change(q); out != nil {
			return out
		}
		if hadAllowances {
			s.withdrawAllowedPriorities()
		}
		s.entry.effects.Pool.Rules = true
		answer := &musterv1.SetTeamResponse{Team: s.viewTeam(q.GetTeam()), Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetTeam{SetTeam: answer}}
	})
}

// changeLimits changes or removes the limits of a team. It returns a refusal, or nil.
func (s *State) changeLimits(q *musterv1.SetTeamRequest) *musterv1.Outcome {
	present, exists := s.teams.Get(q.GetTeam())
	rec, err := s.mergeTeam(present, q)
	switch {
	case err != nil:
		return refuseField(musterv1.Reason_REASON_INVALID, "limits", "%v", err)
	case q.GetRemove() && !exists:
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "team",
			"team %s has no limits: `muster team list` lists the teams", rec.Team)
	case q.GetRemove():
		s.dropTeam(present)
		s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "removed the limits of team " + rec.Team})
	case !exists && s.teams.Len() >= maxTeams:
		return s.refuseMoreTeams()
	case !proto.Equal(rec, present):
		s.putTeam(rec)
		s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: "changed the limits of team " + rec.Team})
	}
	return nil
}

func (s *State) refuseMoreTeams() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_FULL, "%d teams have limits: remove some", s.teams.Len())
}

// mergeTeam returns the record that a team would have after a request. It first clears the limits
// that the request resets, and then sets those that the request gives. present may be nil.
func (s *State) mergeTeam(present *musterv1.TeamRecord, q *musterv1.SetTeamRequest) (*musterv1.TeamRecord, error) {
	if len(q.GetLimits().GetAllowances()) > 0 {
		return nil, errors.New("allowances cannot be set as limits: use the field allow")
	}
	limits := &musterv1.TeamLimits{}
	proto.Merge(limits, present.GetLimits())
	for _, name := range q.GetResetFields() {
		field := limits.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
		if field == nil || !s.rulesHaveTeamLimit(name) {
			return nil, fmt.Errorf("there is no limit %+.80q to clear", name)
		}
		limits.ProtoReflect().Clear(field)
	}
	proto.Merge(limits, q.GetLimits())
	rec := &musterv1.TeamRecord{Team: q.GetTeam(), Limits: limits}
	return rec, checkTeamRecord(rec)
}

// rulesHaveTeamLimit reports whether a field of TeamLimits exists under the rules in force.
func (s *State) rulesHaveTeamLimit(field string) bool {
	switch {
	case field == "allowances": // they end one by one
		return false
	case strings.HasSuffix(field, "_per_user"):
		return s.follows(usersHaveLimits)
	case field == "share_output":
		return s.follows(personalJobsAreClosed)
	case field == "stop_idle_after_ns":
		return s.follows(usageHasBusyGPUs)
	case strings.HasSuffix(field, "_per_gpu"), strings.HasSuffix(field, "_per_cpu"):
		return s.follows(teamsHaveDefaultResources)
	}
	return true
}

// checkTeamRecord returns an error if the name of the team is invalid, or if its limits are out of
// range or contradict each other.
func checkTeamRecord(rec *musterv1.TeamRecord) error {
	if out := checkAccessName("team", rec.Team); out != nil {
		return errors.New(out.GetRefusal().GetMessage())
	}
	l := rec.Limits
	isBadTime := func(ns int64) bool { return ns != 0 && (ns < second || ns > year) }
	isBelow := func(a, b *uint32) bool { return a != nil && b != nil && *a < *b }
	switch {
	case l == nil || !fitsUserAllowances(l.Allowances) || !fits(rec, MaxName+len(l.Allowances)*2*MaxName):
		return errBounds
	case isBelow(l.MaxGpus, l.Gpus):
		return fmt.Errorf("max-gpus %d is below gpus %d: the maximum includes the amount", *l.MaxGpus, *l.Gpus)
	case isBelow(l.MaxSlots, l.Slots):
		return fmt.Errorf("max-slots %d is below slots %d: the maximum includes the amount", *l.MaxSlots, *l.Slots)
	case isBelow(l.MaxGpus, l.MaxGpusPerUser):
		return fmt.Errorf("max-gpus-per-user %d exceeds the team's max-gpus %d: change one of them",
			*l.MaxGpusPerUser, *l.MaxGpus)
	case isBelow(l.MaxSlots, l.MaxSlotsPerUser):
		return fmt.Errorf("max-slots-per-user %d exceeds the team's max-slots %d: change one of them",
			*l.MaxSlotsPerUser, *l.MaxSlots)
	case l.Weight > MaxWeight:
		return fmt.Errorf("weight %d: at most %d", l.Weight, MaxWeight)
	case isBadTime(l.DefaultTimeNs) || isBadTime(l.MaxTimeNs):
		return fmt.Errorf("default-time %v, max-time %v: must be 1s to 365 days",
			nanoseconds(l.DefaultTimeNs), nanoseconds(l.MaxTimeNs))
	case isBadTime(l.StopIdleAfterNs):
		return fmt.Errorf("stop-idle-after %v: must be 1s to 365 days", nanoseconds(l.StopIdleAfterNs))
	case l.MaxTimeNs != 0 && l.DefaultTimeNs > l.MaxTimeNs:
		return fmt.Errorf("default-time %v exceeds max-time %v: change both",
			nanoseconds(l.DefaultTimeNs), nanoseconds(l.MaxTimeNs))
	}
	return checkDefaultResources(l)
}

// viewTeam returns the limits and the allocation of a team. The answer to SetTeam contains the
// result, so this function is part of the rules.
func (s *State) viewTeam(name string) *musterv1.TeamView {
	all := s.allocationByTeam[name].All
	return &musterv1.TeamView{Team: name, Limits: s.limitsOf(name), Gpus: uint32(all.GPUs), Slots: uint32(all.Slots)}
}

// limitsOf returns the limits of a team; nil if it has none.
func (s *State) limitsOf(team string) *musterv1.TeamLimits {
	rec, _ := s.teams.Get(team)
	return rec.GetLimits()
}

// Checking a new world.

// defaultTimeLimit returns the time limit that a world of a team gets if its spec names none. That
// is the team's default, or else its maximum. The result 0 means no limit.
func (s *State) defaultTimeLimit(team string, spec *musterv1.WorldSpec) int64 {
	if OnlyReserved(spec) {
		return 0
	}
	return s.defaultTimeOfTeam(team)
}

// defaultTimeOfTeam returns the time limit of a team's worlds that name none, or 0 for no limit.
func (s *State) defaultTimeOfTeam(team string) int64 {
	limits := s.limitsOf(team)
	return cmp.Or(limits.GetDefaultTimeNs(), limits.GetMaxTimeNs())
}

// checkTeamLimits refuses a new world of an owner that its team could not start even if it ran
// nothing else. It also refuses a time limit that the team does not allow.
func (s *State) checkTeamLimits(team, owner string, spec *musterv1.WorldSpec) *musterv1.Outcome {
	need := roomOfRank(spec).Times(int(Size(spec)))
	var idleTeam Holding
	exceeded := idleTeam.Exceeds(s.limitsOf(team), &musterv1.WorldRecord{Spec: spec, Owner: owner}, need)
	if exceeded == (Limit{}) {
		return s.checkTeamTime("spec.time_limit_ns", team, spec, spec.GetTimeLimitNs())
	}
	needed := need.Slots
	if exceeded.Unit == "GPU" {
		needed = need.GPUs
	}
	remedy := "ask for fewer, or ask an administrator to run `muster team set`"
	switch {
	case exceeded.IsQuota:
		remedy = "add --preemptible to borrow, or ask for fewer"
	case exceeded.AllowanceOf != "":
		remedy = "ask for fewer, or ask an administrator to run `muster team allow`"
	}
	return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "spec.shape",
		"world %s could never start: it needs %s, and %s may hold %d; %s",
		spec.World, plural(uint32(needed), exceeded.Unit), exceeded.Holder(team), exceeded.Most, remedy)
}

// checkTeamTime refuses a time limit above the team's maximum. A limitNs of 0 means no limit, which
// is above any maximum.
func (s *State) checkTeamTime(field, team string, spec *musterv1.WorldSpec, limitNs int64) *musterv1.Outcome {
	maxNs := s.limitsOf(team).GetMaxTimeNs()
	isWithin := limitNs != 0 && limitNs <= maxNs
	if maxNs == 0 || isWithin || OnlyReserved(spec) {
		return nil
	}
	return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, field,
		"worlds of team %s may run for %v at most: give a --time within that", team, nanoseconds(maxNs))
}

// Checking an allocation. The scheduler plans with these types, and the rules check its plans with
// the same.

// Holding is the allocation of a team.
type Holding struct {
	// All is the room of all its worlds, and Firm the room of those that are not preemptible.
	All, Firm Room
	owners    *ownerRooms // nil unless the holding derives from ByOwner
}

// holdingOf returns the allocation of a team, also by owner if the team limits its users. The
// result is valid until a place changes.
func (s *State) holdingOf(team string) Holding {
	if !LimitsUsers(s.limitsOf(team)) {
		return s.allocationByTeam[team]
	}
	return s.allocationByTeam[team].ByOwner(s.owned[team])
}

// With returns the holding after one of the team's worlds has got more room. more is negative if
// the world has given up room.
func (h Holding) With(w *musterv1.WorldRecord, more Room) Holding {
	if OnlyReserved(w.Spec) {
		return h
	}
	h.All = h.All.Plus(more)
	if !w.Spec.GetPreemptible() {
		h.Firm = h.Firm.Plus(more)
	}
	if h.owners != nil {
		h.owners = &ownerRooms{owner: w.Owner, more: more, earlier: h.owners}
	}
	return h
}

// Exceeds returns the limit that keeps one of the team's worlds from getting more room, or else the
// zero Limit. limits may be nil. The owner's limit comes first, since neither borrowing nor room in
// the team would help.
func (h Holding) Exceeds(limits *musterv1.TeamLimits, w *musterv1.WorldRecord, more Room) Limit {
	if limits == nil || OnlyReserved(w.Spec) {
		return Limit{}
	}
	if LimitsUsers(limits) {
		if l, ok := h.exceedsUserLimit(limits, w.Owner, more); ok {
			return l
		}
	}
	if l, ok := exceededRoomLimit(limits.MaxGpus, limits.MaxSlots, h.All, more); ok {
		return l
	}
	if w.Spec.GetPreemptible() {
		return Limit{} // the world may borrow beyond the quota
	}
	if l, ok := exceededRoomLimit(limits.Gpus, limits.Slots, h.Firm, more); ok {
		l.IsQuota = true
		return l
	}
	return Limit{}
}

// exceedsUserLimit returns the limit for each user that an owner would exceed with more room.
func (h Holding) exceedsUserLimit(limits *musterv1.TeamLimits, owner string, more Room) (_ Limit, ok bool) {
	gpus, allowanceOf := limits.MaxGpusPerUser, ""
	if a := allowanceOfUser(limits, owner); a != nil && a.MaxGpus != nil {
		gpus, allowanceOf = a.MaxGpus, owner
	}
	l, ok := exceededRoomLimit(gpus, limits.MaxSlotsPerUser, h.owners.of(owner), more)
	l.PerUser = ok
	if l.Unit == "GPU" {
		l.AllowanceOf = allowanceOf
	}
	return l, ok
}

// exceededRoomLimit returns the first of two limits that an allocation would exceed with more room.
// A nil limit is none. The limit on GPUs applies only if more has GPUs, and likewise for slots.
func exceededRoomLimit(gpus, slots *uint32, allocated, more Room) (_ Limit, ok bool) {
	switch {
	case gpus != nil && more.GPUs != 0 && allocated.GPUs+more.GPUs > int64(*gpus):
		return Limit{Unit: "GPU", Most: int64(*gpus), Held: allocated.GPUs}, true
	case slots != nil && more.Slots != 0 && allocated.Slots+more.Slots > int64(*slots):
		return Limit{Unit: "slot", Most: int64(*slots), Held: allocated.Slots}, true
	}
	return Limit{}, false
}

// Limit is one of a team's limits on room. The zero value is none.
type Limit struct {
	Unit    string // "GPU" or "slot"
	Most    int64  // the value of the limit
	Held    int64  // the present allocation of the worlds that the limit counts
	IsQuota bool   // preemptible worlds may exceed the limit
	PerUser bool   // the limit applies to the worlds of each owner

	// AllowanceOf is the owner whose allowance sets the limit; empty for a limit of the team.
	AllowanceOf string
}

// Holder names those in a team to whom the limit applies.
func (l Limit) Holder(team string) string {
	if l.AllowanceOf != "" {
		return l.AllowanceOf
	}
	if l.PerUser {
		return "each user of team " + team
	}
	return "team " + team
}

// The allocations of owners.

// LimitsUsers reports whether limits, which may be nil, include one for each user or for some.
func LimitsUsers(l *musterv1.TeamLimits) bool {
	if l == nil {
		return false
	}
	return l.MaxGpusPerUser != nil || l.MaxSlotsPerUser != nil || len(l.Allowances) > 0
}

// Owned has the allocation of each owner, by team and then by owner. It has no entry that is zero.
type Owned map[string]map[string]Room

// Add adds room to the allocation of a world's owner. more is negative if the world has given up
// room. Worlds without a team do not count.
func (o Owned) Add(w *musterv1.WorldRecord, more Room) {
	if w.Team == "" || OnlyReserved(w.Spec) || more == (Room{}) {
		return
	}
	if o[w.Team] == nil {
		o[w.Team] = map[string]Room{}
	}
	owners := o[w.Team]
	owners[w.Owner] = owners[w.Owner].Plus(more)
	if owners[w.Owner] == (Room{}) {
		delete(owners, w.Owner)
	}
	if len(owners) == 0 {
		delete(o, w.Team)
	}
}

// ByOwner returns a holding that also tracks the allocation of each owner, beginning with the
// amounts in start. Any other holding treats the allocations of owners as zero.
func (h Holding) ByOwner(start map[string]Room) Holding {
	h.owners = &ownerRooms{start: start}
	return h
}

// ownerRooms has the allocation of each owner of a team, as a linked list. Each node is one change,
// except for the last, which has the initial amounts in a map. Callers derive many holdings from
// one, and the list saves them a copy of that map.
type ownerRooms struct {
	owner   string
	more    Room
	earlier *ownerRooms     // nil in the last node
	start   map[string]Room // only in the last node
}

// of returns the allocation of an owner. o may be nil.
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
