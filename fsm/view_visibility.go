package fsm

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// Visibility: what do the members of a team see of the jobs of other teams?
//
// By default they see nothing. If the setting visibility is pool, three listings also have rows
// for those jobs: the jobs, the queue and the hosts. Three rules keep such a row from revealing
// more than who uses the pool, and when:
//
//   - Redact builds the row from the list in visibleFields. So a new field is hidden until
//     somebody adds it to that list.
//   - No hidden field decides whether a row appears, or where. A row matches no filter on names,
//     labels or trouble, and rows are ordered and paged by number.
//   - A request must ask for these rows (with_pool). So a client that acts on all jobs that it
//     lists, as scancel does, never gets any.
//
// The setting changes no right. Every other request treats such a job as if it did not exist.
//
// The tests named TestVisibility in cmd/testing/e2e/inprocess search all routes for planted words.

// ShowsPoolTo reports whether a caller may see redacted rows of the jobs that it may not read.
// Hosts, the passes of ranks, and callers that are restricted to one world may not.
func (s *State) ShowsPoolTo(r Rights) bool {
	return s.core.Settings.GetVisibility() == visibleToPool && r.hasRole(roleReader) && r.World == ""
}

// visibleFields has the fields of each message that other teams may see. The value of a field may
// be a message, which then needs an entry of its own.
var visibleFields = map[protoreflect.FullName][]protoreflect.Name{
	"muster.v1.JobSummary": {
		"generation", "kind", "owner", "submitter", "team", "status", "failure", "parts", "only_history",
		"ranks", "gpus", "bill", "batch", "possible_partitions", "hosts", "latest_run",
		"submitted_unix_ms", "started_unix_ms", "ended_unix_ms", "ran_ns", "time_limit_ns",
		"starts_by_unix_ms", "forecast", "obstacle", "shortage", "awaits_maintenance", "trouble",
	},
	"muster.v1.JobSummary.Parts": {"waiting", "running", "completed", "failed", "stopped"},
	"muster.v1.Trouble":          {"kind"},
	"muster.v1.BatchRecord":      {"partition", "cpus", "rank_milli_cpus", "rank_memory_bytes"},
	"muster.v1.LatestRun":        {"status", "started_unix_ms", "ran_ns", "time_limit_ns", "hosts", "host_count"},
	"muster.v1.Bill":             {"roles", "requested"},
	"muster.v1.Bill.Role":        {"granted"},
	"muster.v1.Bill.Amount":      {"ranks", "milli_cpus", "memory_bytes", "gpus"},
	"muster.v1.Forecast":         {"start_unix_ms", "expected_unix_ms", "late_unix_ms", "age_ns"},
	"muster.v1.QueuedWorld": {
		"position", "generation", "job_generation", "is_job", "owner", "team", "slots", "gpus", "waiting_tasks",
		"waited_ns", "reserved", "starts_by_unix_ms", "forecast", "obstacle", "shortage",
	},
	"muster.v1.HostedPlace": {"job_generation", "owner", "first_rank", "ranks", "devices"},
	"muster.v1.TimelineBar": {
		"kind", "left", "width", "bottom", "height", "generation", "is_job", "owner", "start_unix_ms", "end_unix_ms",
	},
}

// Redact returns what other teams may see of a row that describes a job, such as a JobSummary, a
// QueuedWorld or a HostedPlace. The result has the field redacted, and the row stays unchanged.
//
// The scheduler's reasons quote labels, paths and the names of roles. So Redact words the reason of
// a waiting job itself, from the fields that it has kept.
func Redact[M proto.Message](row M) M {
	kept := keepVisibleFields(row.ProtoReflect())
	if mark := kept.Descriptor().Fields().ByName("redacted"); mark != nil {
		kept.Set(mark, protoreflect.ValueOfBool(true))
	}
	switch v := kept.Interface().(type) {
	case *musterv1.JobSummary:
		redactState(v)
	case *musterv1.QueuedWorld:
		v.Why = kindOfWait(v.Obstacle, v.Shortage)
	}
	return kept.Interface().(M)
}

// DoesNotFit is the reason that other teams see for a job that cannot start.
const DoesNotFit = "does not fit the present hosts or limits"

// redactState keeps only as much of a failure or of trouble as Slurm's commands show as the state
// of a job, such as TIMEOUT, or as its reason for waiting.
func redactState(v *musterv1.JobSummary) {
	if v.Failure == musterv1.Failure_FAILURE_SIGNAL { // both are FAILED
		v.Failure = musterv1.Failure_FAILURE_EXIT
	}
	if v.Trouble.GetKind() != musterv1.Trouble_KIND_CANNOT_START {
		v.Trouble = nil
	}
	isHeld := v.Obstacle == musterv1.JobSummary_OBSTACLE_HELD_BY_USER || v.Obstacle == musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN
	switch {
	case v.Status != musterv1.Status_STATUS_PENDING:
	case v.Trouble != nil && !isHeld:
		v.Reason = DoesNotFit
	default:
		v.Reason = kindOfWait(v.Obstacle, v.Shortage)
	}
}

// keepVisibleFields returns a new message with the visible fields of m.
func keepVisibleFields(m protoreflect.Message) protoreflect.Message {
	kept := m.New()
	for _, name := range visibleFields[m.Descriptor().FullName()] {
		switch f := m.Descriptor().Fields().ByName(name); {
		case !m.Has(f):
		case f.Message() == nil:
			kept.Set(f, m.Get(f))
		case f.IsList():
			all, list := m.Get(f).List(), kept.Mutable(f).List()
			for i := range all.Len() {
				list.Append(protoreflect.ValueOfMessage(keepVisibleFields(all.Get(i).Message())))
			}
		default:
			kept.Set(f, protoreflect.ValueOfMessage(keepVisibleFields(m.Get(f).Message())))
		}
	}
	return kept
}

// kindOfWait words the kind of reason for which a job waits.
func kindOfWait(obstacle musterv1.JobSummary_Obstacle, shortage musterv1.JobSummary_Shortage) string {
	switch obstacle {
	case musterv1.JobSummary_OBSTACLE_HELD_BY_USER:
		return "is held by its owner"
	case musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN:
		return "is held by an operator"
	case musterv1.JobSummary_OBSTACLE_BEGIN_TIME:
		return "waits for its begin time"
	case musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT:
		return "waits for other tasks of its array"
	case musterv1.JobSummary_OBSTACLE_DEPENDENCY:
		return "waits for another job"
	}
	switch shortage {
	case musterv1.JobSummary_SHORTAGE_TEAM_GPUS, musterv1.JobSummary_SHORTAGE_TEAM_SLOTS:
		return "waits because of its team's limit"
	case musterv1.JobSummary_SHORTAGE_USER_GPUS, musterv1.JobSummary_SHORTAGE_USER_SLOTS:
		return "waits because of its owner's limit"
	case musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE:
		return "waits for hosts or GPUs that are out of service"
	}
	if obstacle == musterv1.JobSummary_OBSTACLE_TURN {
		return "waits for its turn"
	}
	return "waits for resources"
}
