package metrics

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	counter = prometheus.CounterValue
	gauge   = prometheus.GaugeValue
)

// metrics lists everything that a collector reads. In each table, the columns are name, kind,
// labels, help and the function that reads the values from a Sample.
var metrics = slices.Concat(ofNode, ofRaft, ofState, ofLeader, ofScheduler, ofJobs, ofUsage, ofGPUs, ofTeams, ofSaves, ofUploads)

var ofNode = []metric{
	{"muster_node_info", gauge, []string{"node", "server_id", "cluster_id"},
		"Always 1. Name of the node, and the ids of its server and cluster.",
		func(s *Sample, out emit) { out(1, s.Raft.Name, s.Raft.ServerID, s.Raft.ClusterID) }},
	{"muster_node_role", gauge, []string{"role"},
		"1 for the current role of the node.", state(roles, role)},
	{"muster_node_serving", gauge, nil,
		"1 while the node is in its cluster.", flag(func(s *Sample) bool { return s.Raft.Serving })},
	{"muster_node_leading", gauge, nil,
		"1 while the node leads and accepts requests.", flag(func(s *Sample) bool { return s.Node.GetTermPublished() })},
	{"muster_node_parked", gauge, nil,
		"1 if the node has stopped applying log entries; see muster status.", flag(func(s *Sample) bool { return s.Log.Parked })},
	{"muster_node_disk_fence", gauge, nil,
		"1 while the disk hangs or refuses writes and the node stays passive.", flag(func(s *Sample) bool { return s.Log.Fenced })},
	{"muster_node_disk_free_bytes", gauge, nil,
		"Free space on the disk of the data directory; absent if unknown.", freeSpace},
	{"muster_node_files_damaged", gauge, nil,
		"1 while the node's files are damaged, or their repair has not ended.", flag(func(s *Sample) bool { return s.Log.Files.Damaged })},
	{"muster_node_log_in_doubt", gauge, nil,
		"1 while the node may have lost its last write, and withholds its vote.", flag(func(s *Sample) bool { return s.Log.Files.InDoubt })},
	{"muster_node_damage_found_total", counter, nil,
		"Times that the node has found its files damaged.", value(func(s *Sample) uint64 { return s.Log.Files.Findings })},
	{"muster_node_damaged_directories", gauge, nil,
		"Directories in which repairs have set damaged files aside.", value(func(s *Sample) int { return s.Log.Files.SetAside })},
	{"muster_node_scrub_age_seconds", gauge, nil,
		"Time since the node last read all its files without finding damage.", value(func(s *Sample) float64 { return s.Log.Files.ScrubAge.Seconds() })},
	{"muster_node_alarms", gauge, nil,
		"Alarms that muster status shows for this node.", value(func(s *Sample) int { return s.Alarms })},
	{"muster_node_secured", gauge, nil,
		"1 while the node refuses callers without a credential.", flag(func(s *Sample) bool { return s.Node.GetSecurity().GetSecured() })},
	{"muster_node_certificate_expiry_timestamp_seconds", gauge, nil,
		"Unix time at which --tls-cert expires; 0 without one.", value(func(s *Sample) int64 { return s.CertificateEnd })},
	{"muster_admission_waiting_calls", gauge, nil,
		"Calls that wait for their turn.", value(func(s *Sample) int { return s.WaitingCalls })},
	{"muster_admission_wait_seconds_total", counter, nil,
		"Time that calls have waited for their turn.", value(func(s *Sample) float64 { return s.Waited.Seconds() })},
	{"muster_sessions", gauge, nil,
		"Open sessions of members on this node.", value(func(s *Sample) uint32 { return s.Node.GetSessions() })},
}

var ofRaft = []metric{
	{"muster_raft_elections_won_total", counter, nil,
		"Elections that this node has won.", value(func(s *Sample) uint64 { return s.Log.Elections })},
	{"muster_raft_follower_rollbacks_total", counter, nil,
		"Times that this node, as leader, saw a follower lack acknowledged entries.", value(func(s *Sample) uint64 { return s.Log.Files.Forgot })},
	{"muster_raft_term", gauge, nil,
		"Latest Raft term that this node knows.", value(func(s *Sample) uint64 { return s.Raft.Term })},
	{"muster_raft_last_index", gauge, nil,
		"Index of the last entry in this node's log.", value(func(s *Sample) uint64 { return s.Raft.LastIndex })},
	{"muster_raft_commit_index", gauge, nil,
		"Last log index that this node knows to be committed.", value(func(s *Sample) uint64 { return s.Raft.CommitIndex })},
	{"muster_raft_applied_index", gauge, nil,
		"Index of the last entry that this node has applied.", value(func(s *Sample) uint64 { return s.Raft.AppliedIndex })},
	{"muster_raft_snapshot_index", gauge, nil,
		"Index of the last log entry in the newest snapshot.", value(func(s *Sample) uint64 { return s.Raft.SnapshotIndex })},
	{"muster_raft_last_contact_seconds", gauge, nil,
		"Time since this node heard from a leader; 0 on the leader, absent if it never did.", lastContact},
	{"muster_raft_follower_last_contact_seconds", gauge, []string{"follower"},
		"On the leader: time since the last response of a follower.", followers},
	{"muster_raft_servers", gauge, []string{"suffrage"},
		"Servers in the Raft configuration.", servers},
	{"muster_failure_tolerance", gauge, nil,
		"On the leader: how many more voters may fail.", func(s *Sample, out emit) {
			if s.Node.GetTermPublished() {
				out(float64(s.Raft.FailureTolerance))
			}
		}},
	{"muster_raft_log_bytes", gauge, nil,
		"Size of the log on disk.", value(func(s *Sample) int64 { return s.Log.LogBytes })},
	{"muster_raft_log_since_snapshot_bytes", gauge, nil,
		"Size of the log entries applied since the newest snapshot.", value(func(s *Sample) int64 { return s.Log.FreshLogBytes })},
	{"muster_entries_applied_total", counter, nil,
		"Log entries applied since the process started, including replayed ones.",
		value(func(s *Sample) uint64 { return s.Log.Entries })},
	{"muster_proposals_waiting", gauge, nil,
		"Commands that wait to be proposed.", value(func(s *Sample) int { return s.Log.Waiting })},
}

var ofState = []metric{
	{"muster_state_bytes", gauge, nil,
		"Size of the newest snapshot; 0 before the first.", value(func(s *Sample) int64 { return s.Log.SnapshotBytes })},
	{"muster_state_worlds", gauge, nil,
		"Worlds that have not ended.", value(func(s *Sample) uint32 { return s.State.GetWorlds() })},
	{"muster_state_ended_worlds", gauge, nil,
		"Ended worlds that can still be read.", value(func(s *Sample) uint32 { return s.State.GetEndedWorlds() })},
	{"muster_state_jobs", gauge, []string{"state"},
		"Arrays, jobs with roles and jobs with dependencies by status, with the ended ones that can still be read.", jobsByStatus},
	{"muster_state_members", gauge, nil,
		"Procs and hosts.", value(members)},
	{"muster_state_hosts", gauge, []string{"state"},
		"Hosts, by state.", hosts},
	{"muster_state_slots", gauge, []string{"use"},
		"Slots of the open hosts.", slots},
	{"muster_state_gpus", gauge, []string{"use"},
		"GPUs of the open hosts.", gpus},
	{"muster_state_waiting_worlds", gauge, nil,
		"Worlds that wait for hosts.", value(func(s *Sample) uint32 { return s.State.GetPool().GetWaitingWorlds() })},
	{"muster_state_unhealthy_members", gauge, nil,
		"Unhealthy procs and hosts.", value(func(s *Sample) uint32 { return s.State.GetUnhealthy() })},
	{"muster_state_orders_due", gauge, nil,
		"Orders that have not been confirmed yet.", value(func(s *Sample) int { return s.OrdersDue })},
	{"muster_state_straggler_ratio", gauge, []string{"world", "rank", "host"},
		"Ranks that are slower than the others: the time of their steps, divided by the median of the world.", stragglers},
	{"muster_state_slow_rank_cost_ratio", gauge, []string{"world", "rank", "host"},
		"The slow rank of a world with --watch-collectives: the share of a step for which the others wait for it.", slowRanks},
	{"muster_state_phase", gauge, []string{"phase"},
		"1 for the current phase of the system.", state(phases, phase)},
	{"muster_state_brake", gauge, []string{"state"},
		"1 for the current state of the mass-expiry brake.", state(brakeStates, brake)},
	{"muster_state_restore_staged", gauge, nil,
		"1 while a restore is in progress.", flag(func(s *Sample) bool { return s.State.GetRestoring() })},
}

var ofLeader = []metric{
	{"muster_expiries_total", counter, nil,
		"Members that expired while this node led.", value(func(s *Sample) uint64 { return s.Leader.Expired })},
	{"muster_expiries_held_total", counter, nil,
		"Expiries that the mass-expiry brake suspended while this node led.",
		value(func(s *Sample) uint64 { return s.Leader.Held })},
	{"muster_clock_uncharged_seconds_total", counter, nil,
		"Time while this node led that counted toward no lease or timeout.",
		value(func(s *Sample) float64 { return s.Leader.Uncharged.Seconds() })},
	{"muster_notified_events_total", counter, nil,
		"Events that receivers accepted while this node led.", value(func(s *Sample) uint64 { return s.Leader.Notified })},
	{"muster_notify_failures_total", counter, nil,
		"Posts of events that failed while this node led.", value(func(s *Sample) uint64 { return s.Leader.FailedPosts })},
	{"muster_restore_uploads", gauge, nil,
		"State files that this node is receiving or restoring.", value(func(s *Sample) int { return s.Leader.Uploads })},
}

var ofScheduler = []metric{
	{"muster_scheduler_plans_total", counter, nil,
		"Plans that the scheduler made while this node led.", value(func(s *Sample) uint64 { return s.Leader.Plans })},
	{"muster_scheduler_plan_seconds_total", counter, nil,
		"Time that those plans took.", value(func(s *Sample) float64 { return s.Leader.PlanTime.Seconds() })},
	{"muster_scheduler_placements_total", counter, nil,
		"Times that a world got hosts while this node led.", value(func(s *Sample) uint64 { return s.Leader.Placed })},
	{"muster_scheduler_preemptions_total", counter, nil,
		"Worlds that were chosen for preemption while this node led.", value(func(s *Sample) uint64 { return s.Leader.Preempted })},
	{"muster_scheduler_refusals_total", counter, nil,
		"Decisions of the scheduler that the state refused.", value(func(s *Sample) uint64 { return s.Leader.RefusedPlans })},
	{"muster_forecast_runs_total", counter, nil,
		"Forecasts of the queue that this node has computed.", value(func(s *Sample) uint64 { return s.Leader.Forecasts })},
	{"muster_forecast_seconds_total", counter, nil,
		"Time that forecasts took, including those for dry runs.", value(func(s *Sample) float64 { return s.Leader.ForecastTime.Seconds() })},
	{"muster_forecast_scored_total", counter, nil,
		"Jobs whose first forecast was compared with their real start.", value(func(s *Sample) uint64 { return s.Leader.ScoredForecasts })},
	{"muster_forecast_near_total", counter, nil,
		"Scored jobs whose forecast was within a factor of two, or ten minutes.", value(func(s *Sample) uint64 { return s.Leader.NearForecasts })},
}

var ofSaves = []metric{
	{"muster_save_interval_seconds", gauge, nil,
		"Value of --save-every; 0 without scheduled saves.", value(func(s *Sample) float64 { return s.Saves.Every.Seconds() })},
	{"muster_save_age_seconds", gauge, nil,
		"On the leader: time since its newest scheduled save, or since its first attempt. 0 on other nodes.", value(saveAge)},
	{"muster_save_failing", gauge, nil,
		"1 while the scheduled saves of the leader fail or hang.", flag(func(s *Sample) bool { return s.Saves.Problem != nil })},
	{"muster_save_successes_total", counter, nil,
		"Scheduled saves that this node has written.", value(func(s *Sample) uint64 { return s.Saves.Saves })},
	{"muster_save_failures_total", counter, nil,
		"Scheduled saves that failed on this node.", value(func(s *Sample) uint64 { return s.Saves.Failures })},
	{"muster_save_duration_seconds", gauge, nil,
		"Duration of the last scheduled save of this node.", value(func(s *Sample) float64 { return s.Saves.Duration.Seconds() })},
	{"muster_save_bytes", gauge, nil,
		"Size of the last scheduled save of this node.", value(func(s *Sample) int64 { return s.Saves.Bytes })},
}

func saveAge(s *Sample) float64 {
	if s.Saves.Newest.IsZero() {
		return 0
	}
	return time.Since(s.Saves.Newest).Seconds()
}

var (
	roles       = []string{"waiting", "nonvoter", "follower", "candidate", "leader"}
	phases      = []string{"running", "stopping", "stopped"}
	brakeStates = []string{"armed", "on", "released"}
)

// role returns the role as muster status shows it.
func role(s *Sample) string {
	return enumLabel(s.Node.GetRole(), "NODE_ROLE_")
}

func phase(s *Sample) string {
	return enumLabel(s.State.GetPhase(), "PHASE_")
}

// brake returns the brake's state; empty before the first term.
func brake(s *Sample) string {
	if s.State.GetPhase() == musterv1.Phase_PHASE_UNSPECIFIED {
		return ""
	}
	return fsm.BrakeName(s.State.GetBrake().GetState())
}

func freeSpace(s *Sample, out emit) {
	if s.Log.Space.Known {
		out(float64(s.Log.Space.Free))
	}
}

func lastContact(s *Sample, out emit) {
	if s.Raft.LastContact >= 0 { // negative: no contact yet
		out(s.Raft.LastContact.Seconds())
	}
}

func followers(s *Sample, out emit) {
	for _, name := range slices.Sorted(maps.Keys(s.Log.Followers)) {
		out(s.Log.Followers[name].Seconds(), name)
	}
}

func members(s *Sample) uint32 {
	p := s.State.GetPool()
	return s.State.GetProcs() + p.GetOpen() + p.GetCordoned() + p.GetDraining() + p.GetLost() + p.GetLeft()
}

func hosts(s *Sample, out emit) {
	p := s.State.GetPool()
	out(float64(p.GetOpen()), "open")
	out(float64(p.GetCordoned()), "cordoned")
	out(float64(p.GetDraining()), "draining")
	out(float64(p.GetLeft()), "left")
	out(float64(p.GetLost()), "lost")
}

func stragglers(s *Sample, out emit) {
	for _, g := range s.Stragglers {
		out(g.Factor(), g.World, strconv.FormatUint(uint64(g.Rank), 10), g.Machine)
	}
}

func slowRanks(s *Sample, out emit) {
	for _, w := range s.Watched {
		if slow := w.Slow; slow.GetStepNs() > 0 {
			out(float64(slow.CostNs)/float64(slow.StepNs), w.World, strconv.FormatUint(uint64(slow.TorchRank), 10), slow.Machine)
		}
	}
}

func slots(s *Sample, out emit) {
	p := s.State.GetPool()
	out(float64(p.GetUsedSlots()), "used")
	out(float64(p.GetSlots()-p.GetUsedSlots()), "free")
}

func gpus(s *Sample, out emit) {
	p := s.State.GetPool()
	out(float64(p.GetUsedGpus()), "used")
	out(float64(p.GetGpus()-p.GetUsedGpus()), "free")
}

func servers(s *Sample, out emit) {
	voters := 0
	for _, server := range s.Raft.Servers {
		if server.Voter {
			voters++
		}
	}
	out(float64(voters), "voter")
	out(float64(len(s.Raft.Servers)-voters), "nonvoter")
}
