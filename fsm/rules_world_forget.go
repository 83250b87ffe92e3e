package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Which record goes when too many worlds or jobs have ended.
//
// The record of an ended world keeps its output readable, and lets it run again. Each task of an
// array has one, so a typing error can fill the table within a minute. The one that takes the most
// room therefore loses first. Each step narrows the choice (firstEndedToForget):
//
//  1. The teams with the most records, if there are teams to share among.
//  2. Among their owners, the one with the most records. Of several, the one with the oldest.
//  3. The job of that owner with the most records, if those exceed the share of a job.
//  4. The tasks or replicas of that job that have not failed, if they are its majority.
//
// The oldest record that remains is forgotten. So a large array displaces neither the jobs of
// others, nor the earlier jobs of its owner, nor its own failures. Ended jobs have a table of their
// own, to which steps 1 and 2 apply (firstJobToForget).
//
// Script: retention_shares.txt.

// sharesOfEnded is how many shares of jobs the ended worlds have. A share of one record would leave
// an array nothing to show, once its owner's other jobs have filled the table.
const sharesOfEnded = 10

// leastShare lets a job keep a failure beside its newest record, whose output may still be read.
const leastShare = 2

// firstEndedToForget returns the index of the ended world to forget first.
func (s *State) firstEndedToForget() int {
	if !s.follows(ownersShareRecords) {
		return s.firstEndedOfTeams()
	}
	hasMost := ownersWithMost(s.endedOfOwner, s.hasTeams())
	oldest := slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool { return hasMost[ownerOf(rec)] })
	job, records := s.largestEndedJob(ownerOf(s.ended[oldest]))
	share := max(int(s.core.Settings.GetEndedWorlds())/sharesOfEnded, leastShare)
	if records <= share {
		return oldest
	}
	keepsFailures := 2*s.failedOfJob[job] < records
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool {
		if keepsFailures && rec.Condition.Status == musterv1.Status_STATUS_FAILED {
			return false
		}
		return jobKeyOf(rec) == job
	})
}

// ownersWithMost applies steps 1 and 2 to the weights of owners, and returns those that remain.
func ownersWithMost(weights map[ownerKey]int, hasTeams bool) map[ownerKey]bool {
	owners := unsortedKeys(weights)
	if hasTeams {
		ofTeam := map[string]int{}
		for _, owner := range owners {
			ofTeam[owner.team] += weights[owner]
		}
		greatest := greatestCount(ofTeam)
		owners = slices.DeleteFunc(owners, func(owner ownerKey) bool { return ofTeam[owner.team] < greatest })
	}
	most := 0
	for _, owner := range owners {
		most = max(most, weights[owner])
	}
	hasMost := map[ownerKey]bool{}
	for _, owner := range owners {
		hasMost[owner] = weights[owner] == most
	}
	return hasMost
}

// largestEndedJob returns the job of an owner with the most ended worlds, and their number. Of
// several such jobs it returns the oldest.
func (s *State) largestEndedJob(owner ownerKey) (largest jobKey, records int) {
	for _, job := range unsortedKeys(s.endedOfJob) {
		n := s.endedOfJob[job]
		isLarger := cmp.Or(cmp.Compare(n, records), cmp.Compare(largest.generation, job.generation)) > 0
		if job.owner == owner && isLarger {
			largest, records = job, n
		}
	}
	return largest, records
}

// firstJobToForget returns the oldest ended job of the owner whose ended jobs weigh the most. It
// skips jobs without weight, since dropping them would not help. Older rules weighed only teams.
func (s *State) firstJobToForget(weight func(*job) int) *job {
	ownerOfJob := func(j *job) ownerKey {
		if !s.follows(ownersShareRecords) {
			return ownerKey{team: j.rec.Team}
		}
		return ownerKey{j.rec.Team, j.rec.Owner}
	}
	ended := s.jobs.ended
	weights := map[ownerKey]int{}
	for _, j := range ended {
		weights[ownerOfJob(j)] += weight(j)
	}
	hasMost := ownersWithMost(weights, s.hasTeams())
	return ended[slices.IndexFunc(ended, func(j *job) bool { return hasMost[ownerOfJob(j)] && weight(j) > 0 })]
}

// firstEndedOfTeams is firstEndedToForget before ownersShareRecords. The candidates are the worlds
// of the teams that have the most, or all worlds if there are no teams to share among. The oldest
// candidate goes first. If most candidates are completed tasks, the oldest of those goes.
func (s *State) firstEndedOfTeams() int {
	hasTeams := s.hasTeams()
	greatest := greatestCount(s.endedOfTeam)
	isCandidate := func(team string) bool { return !hasTeams || s.endedOfTeam[team] == greatest }
	var candidates, completedTasks int
	for _, team := range unsortedKeys(s.endedOfTeam) {
		if isCandidate(team) {
			candidates += s.endedOfTeam[team]
			completedTasks += s.endedTasks[team]
		}
	}
	onlyTasks := 2*completedTasks > candidates
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool {
		if onlyTasks && !isCompletedTask(rec) {
			return false
		}
		return isCandidate(rec.Team)
	})
}

func isCompletedTask(rec *musterv1.WorldRecord) bool {
	return rec.GetReplica().GetIsTask() && rec.GetCondition().GetStatus() == musterv1.Status_STATUS_COMPLETED
}
