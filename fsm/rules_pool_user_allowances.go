package fsm

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// An administrator can allow one user of a team more than the others, until a date. Such a user
// allowance is part of the team's limits, and is unrelated to the allowance of a host.
//
//	its field   has this effect while the allowance lasts
//	max_gpus    it replaces max-gpus-per-user (Holding.Exceeds); the team's other limits still apply
//	priority    the user may give their own jobs any priority up to it (permitPriority)
//
// An allowance ends when it is removed, or with the first entry whose wall clock has reached its
// date. That happens before the commands of the entry, so no command sees an expired allowance. A
// date also passes while the servers are down, and a restore does not turn it back.
//
// The end of an allowance stops nothing. Its GPU limit only applies when a world gets hosts, like
// any limit on room. A priority that rests on it (priority_by_allowance) falls to what the owner
// may still choose, which is 0 unless another allowance has replaced it:
//
//	the priority of               falls
//	a world that waits            at once
//	the future worlds of a job    at once
//	a world that runs             when it waits again, as after a preemption or a requeue
//	a job that has ended          when it runs again
//
// For example, bob may use priority 10 until noon. His array has priority 10, and an administrator
// gives task 7 priority 20. At noon the running tasks keep 10, task 7 keeps 20, and all others
// get 0.
//
// Scripts: team_allow.txt, team_allow_jobs.txt and team_allow_lowered.txt.

// maxUserAllowances bounds the allowances of one team.
const maxUserAllowances = 64

// allowanceOfUser returns the allowance of a user; nil if there is none. limits may be nil.
func allowanceOfUser(limits *musterv1.TeamLimits, user string) *musterv1.UserAllowance {
	i, ok := slices.BinarySearchFunc(limits.GetAllowances(), user, compareUser)
	if !ok {
		return nil
	}
	return limits.Allowances[i]
}

func compareUser(a *musterv1.UserAllowance, user string) int { return strings.Compare(a.User, user) }

// LimitsNothing reports whether a team has a record only because it has allowances or shares its
// output. Such a team does not switch the queue to the fair order.
func LimitsNothing(limits *musterv1.TeamLimits) bool {
	// Omits 13 fields.
	permissions := &musterv1.TeamLimits{Allowances: limits.GetAllowances(), ShareOutput: limits.GetShareOutput()}
	return proto.Size(permissions) > 0 && proto.Size(permissions) == proto.Size(limits)
}

// fitsUserAllowances reports whether stored allowances are sorted by user, and within bounds.
func fitsUserAllowances(all []*musterv1.UserAllowance) bool {
	previous := ""
	for _, a := range all {
		if a.GetUser() <= previous || len(a.User) > MaxName || a.Priority < 0 || !fits(a, MaxName) {
			return false
		}
		previous = a.User
	}
	return len(all) <= maxUserAllowances
}

// Granting and ending allowances.

// changesAllowance reports whether a request grants or removes an allowance.
func changesAllowance(q *musterv1.SetTeamRequest) bool {
	return q.GetAllow() != nil || q.GetDisallow() != ""
}

// changeAllowance applies such a request. It returns a refusal, or nil.
func (s *State) changeAllowance(q *musterv1.SetTeamRequest) *musterv1.Outcome {
	changesLimits := q.Limits != nil || len(q.ResetFields) > 0 || q.Remove
	switch {
	case changesLimits, q.Allow != nil && q.Disallow != "":
		return refuseField(musterv1.Reason_REASON_INVALID, "allow",
			"cannot change an allowance together with anything else; send a request for each change")
	case q.Allow != nil:
		return s.grantAllowance(q.Team, q.Allow)
	case allowanceOfUser(s.limitsOf(q.Team), q.Disallow) == nil:
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "disallow",
			"%.80s has no allowance in team %.80s; 'muster team list' shows the allowances", q.Disallow, q.Team)
	}
	s.endAllowance(q.Team, q.Disallow, "was removed")
	return nil
}

// grantAllowance adds or replaces the allowance of a user. It returns a refusal, or nil.
func (s *State) grantAllowance(team string, q *musterv1.SetTeamRequest_Allow) *musterv1.Outcome {
	if out := cmp.Or(checkAccessName("team", team), checkAllow(q), s.checkMemberOfTeam(team, q.User)); out != nil {
		return out
	}
	limits := &musterv1.TeamLimits{}
	proto.Merge(limits, s.limitsOf(team))
	granted := &musterv1.UserAllowance{
		User: q.User, MaxGpus: q.MaxGpus, Priority: q.Priority, UntilUnixMs: s.core.WallMs + q.ForNs/millisecond,
	}
	switch i, replaces := slices.BinarySearchFunc(limits.Allowances, q.User, compareUser); {
	case replaces:
		limits.Allowances[i] = granted
	case len(limits.Allowances) == maxUserAllowances:
		return refuse(musterv1.Reason_REASON_FULL,
			"team %s has %d allowances: remove one, or raise the team's limits", team, maxUserAllowances)
	case s.limitsOf(team) == nil && s.teams.Len() >= maxTeams:
		return s.refuseMoreTeams()
	default:
		limits.Allowances = slices.Insert(limits.Allowances, i, granted)
	}
	s.putTeam(&musterv1.TeamRecord{Team: team, Limits: limits})
	s.emitAllowance(team, q.User, fmt.Sprint("was granted for ", nanoseconds(q.ForNs)))
	return nil
}

// checkAllow refuses an allowance that is out of range, or would allow nothing.
func checkAllow(q *musterv1.SetTeamRequest_Allow) *musterv1.Outcome {
	const invalid = musterv1.Reason_REASON_INVALID
	switch {
	case q.ForNs < second || q.ForNs > year:
		return refuseField(invalid, "allow.for_ns", "an allowance for %v: must be 1s to 365 days", nanoseconds(q.ForNs))
	case q.Priority < 0:
		return refuseField(invalid, "allow.priority", "priority %d needs no allowance; give one above 0", q.Priority)
	case q.MaxGpus == nil && q.Priority == 0:
		return refuseField(invalid, "allow", "the allowance would allow nothing; give a GPU limit, or a priority above 0")
	}
	return nil
}

// checkMemberOfTeam refuses a name unless its identity may submit jobs for a team. A misspelt name
// would otherwise go unnoticed until the deadline for which the allowance was meant.
func (s *State) checkMemberOfTeam(team, user string) *musterv1.Outcome {
	rec := s.access.get(user)
	grant := rec.GetGrant()
	maySubmit := grant.GetRole() == roleUser || grant.GetRole() == roleOperator
	if s.isValidIdentity(rec) && maySubmit && grant.Team == team {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "allow.user",
		"team %.80s has no user %.80s; 'muster access list' shows all who were invited or have logged in", team, user)
}

// endAllowance drops the allowance of a user, which must exist. The caller must then call
// withdrawAllowedPriorities.
func (s *State) endAllowance(team, user, how string) {
	present, _ := s.teams.Get(team)
	rec := proto.CloneOf(present)
	rec.Limits.Allowances = slices.DeleteFunc(rec.Limits.Allowances, func(a *musterv1.UserAllowance) bool { return a.User == user })
	if len(rec.Limits.Allowances) == 0 && LimitsNothing(present.Limits) && !present.Limits.ShareOutput {
		s.dropTeam(present)
	} else {
		s.putTeam(rec)
	}
	s.entry.effects.Pool.Rules = true
	s.emitAllowance(team, user, how)
}

func (s *State) emitAllowance(team, user, what string) {
	text := fmt.Sprintf("the allowance of %s in team %s %s", user, team, what)
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_SETTINGS, Text: text})
}

// noAllowanceEnds is the value of State.allowanceEndMs if there are no allowances.
const noAllowanceEnds = math.MaxInt64

// expireAllowances ends the allowances whose date the wall clock has reached. Each entry calls it,
// so it visits the teams only after a change, or at the earliest date.
func (s *State) expireAllowances() {
	if s.allowanceEndMs != 0 && s.core.WallMs < s.allowanceEndMs {
		return
	}
	hasExpired := false
	for _, rec := range s.teams.Values() {
		for _, a := range rec.Limits.Allowances {
			if s.core.WallMs >= a.UntilUnixMs {
				s.endAllowance(rec.Team, a.User, "has expired")
				hasExpired = true
			}
		}
	}
	s.allowanceEndMs = s.earliestAllowanceEndMs()
	if hasExpired {
		s.withdrawAllowedPriorities()
	}
}

// earliestAllowanceEndMs returns the earliest date of all allowances, or noAllowanceEnds.
func (s *State) earliestAllowanceEndMs() int64 {
	if s.allowanceEndMs != 0 {
		return s.allowanceEndMs
	}
	var earliest int64 = noAllowanceEnds
	for _, rec := range s.teams.Scan {
		for _, a := range rec.Limits.Allowances {
			earliest = min(earliest, a.UntilUnixMs)
		}
	}
	return earliest
}

// Priorities.

// allowedPriority returns the highest priority that an owner may choose.
func (s *State) allowedPriority(team, owner string) int32 {
	return allowanceOfUser(s.limitsOf(team), owner).GetPriority()
}

// permitPriority refuses a caller that may not give a priority to a job of some team and owner.
func (s *State) permitPriority(r Rights, team, owner string, priority int32) *musterv1.Refusal {
	var allowed int32
	if r.Team == team && r.owner() == owner {
		allowed = s.allowedPriority(team, owner)
	}
	if priority > allowed && allowed > 0 {
		return notAllowed("cannot set a priority above %d: that is the limit of your allowance; ask an administrator", allowed)
	}
	return r.permitIf(priority <= allowed || r.IsAdmin(), "set a priority above 0", roleOperator)
}

// restsOnAllowance returns the field priority_by_allowance for a new world or job.
func (s *State) restsOnAllowance(team, owner string, priority int32) bool {
	return priority > 0 && s.allowedPriority(team, owner) > 0
}

// highestPriority returns the highest priority of the roles of a job, and at least 0.
func highestPriority(spec *musterv1.JobSpec) (highest int32) {
	for _, role := range spec.GetRoles() {
		highest = max(highest, role.GetWorld().GetPriority())
	}
	return highest
}

// priorityToRepeat returns the priority with which an owner's choice runs again. Only an allowance
// lets the member of a team choose a priority above 0, so the present allowance bounds that choice.
func (s *State) priorityToRepeat(team, owner string, chosen int32) int32 {
	grant := s.access.get(owner).GetGrant()
	isAdmin := owner == rootOwner || owner == "" || (grant.GetRole() == roleOperator && grant.Team == "")
	if team == "" || isAdmin || !s.follows(usersHaveAllowances) {
		return chosen
	}
	return min(chosen, s.allowedPriority(team, owner))
}

// restsOnAllowanceAfter returns the field priority_by_allowance after the caller has set a
// priority. restsNow is its present value. A priority from an administrator outlasts any allowance,
// unless it only lowers one that rests on it: a demotion must not leave the job better off.
func (s *State) restsOnAllowanceAfter(restsNow bool, present, set int32) bool {
	if s.entry.rights.IsAdmin() {
		return restsNow && set < present
	}
	needsAllowance := set > max(present, 0)
	return restsNow || needsAllowance
}

// withdrawAllowedPriorities lowers the priorities that allowances no longer cover.
func (s *State) withdrawAllowedPriorities() {
	for _, j := range s.jobs.byName.Values() {
		if j.rec.PriorityByAllowance && !j.hasEnded() {
			s.withdrawPriorityOfJob(j)
		}
	}
	var lowered []*role
	for _, w := range sorted(s.byGeneration) {
		if !s.withdrawPriority(w) {
			continue
		}
		if r, _ := s.roleOf(w.rec); !slices.Contains(lowered, r) {
			lowered = append(lowered, r)
		}
	}
	for _, r := range lowered {
		s.noteOrderOfTasks(r)
	}
}

// withdrawPriorityOfJob lowers the priority of the future worlds of j, if that is due.
func (s *State) withdrawPriorityOfJob(j *job) {
	allowed := s.allowedPriority(j.rec.Team, j.rec.Owner)
	if highestPriority(j.rec.Spec) <= allowed {
		return
	}
	chosen := chosenPriorities(j)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.SubmittedPriorities = chosen
		for _, role := range rec.Spec.Roles {
			role.World.Priority = min(role.World.Priority, allowed)
		}
	})
	s.emitJob(j, 0, describeWithdrawnPriority(allowed))
}

// settlePriority lowers the priority of a world that has begun to wait, if that is due.
func (s *State) settlePriority(w *world) {
	if s.withdrawPriority(w) {
		r, _ := s.roleOf(w.rec)
		s.noteOrderOfTasks(r)
	}
}

// withdrawPriority lowers the priority of w if that is due, and reports whether it has.
func (s *State) withdrawPriority(w *world) bool {
	if !w.rec.PriorityByAllowance || s.byGeneration[w.rec.Generation] != w {
		return false
	}
	allowed := s.allowedPriority(w.rec.Team, w.rec.Owner)
	lacksHosts := len(w.vacant) > 0 || w.places.Len() == 0
	if w.rec.Spec.GetPriority() <= allowed || !lacksHosts || w.rec.End != nil {
		return false
	}
	s.noteChoice(w, func(*musterv1.WorldRecord_Submitted) {}) // the owner's choice stays, for `again`
	s.storePriority(w, allowed)
	s.emitWorld(w, musterv1.Event_KIND_PRIORITY, describeWithdrawnPriority(allowed))
	return true
}

func describeWithdrawnPriority(priority int32) string {
	return fmt.Sprintf("its priority is %d now, since the allowance of its owner no longer covers more", priority)
}
