package form

import (
	"cmp"
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

const (
	maxRequest = fsm.MaxRequest
	maxWorlds  = fsm.MaxNamedWorlds
	maxName    = fsm.MaxName
	maxText    = 1024 // of a reason, a cause or the like
	maxPort    = 1<<16 - 1
	randomID   = 16 // bytes of a request id, a nonce
)

// Check returns nil if m is well formed, or needs no check. It also sorts labels and variables and
// sets a default role, because equal requests must be stored as equal bytes.
func Check(m proto.Message) error {
	switch m := m.(type) {
	case *musterv1.UpsertWorldRequest:
		return cmp.Or(upsert(m), imageLogins(m.GetImageLogins(), m.GetAgain()),
			storedScript(m.GetSpec().GetEnvironment(), m.GetSpec().GetExec()))
	case *musterv1.StopRequest:
		return stop(m)
	case *musterv1.ViewRequest:
		return cmp.Or(view(m), optionalJob(m.GetJob()))
	case *musterv1.RanksRequest:
		return cmp.Or(world("world", m.GetWorld()), rank("from_rank", m.GetFromRank()), atMost("earliest", int(m.GetEarliest()), maxEarliest))
	case *musterv1.WorldSupervisionRequest:
		return world("world", m.GetWorld())
	case *musterv1.RestartRequest:
		return restart(m)
	case *musterv1.SignalRequest:
		if n := m.GetSignal(); n == 0 || n > maxSignal {
			return Invalid("signal", "%d: must be 1 to %d", n, maxSignal)
		}
		return cmp.Or(world("world", m.GetWorld()), rank("rank", m.GetRank()))
	case *musterv1.LogsRequest:
		if m.GetForgotten() && (m.Attempt != 0 || m.AroundFailure || m.AtUnixMs != 0) {
			return Invalid("forgotten", "the cluster no longer knows the attempts or failures of such a job: read all its output")
		}
		return cmp.Or(world("world", m.GetWorld()), rank("rank", m.GetRank()))
	case *musterv1.StatsRequest:
		if m.GetWithinNs() < 0 {
			return Invalid("within_ns", "is negative: give a length of time, or 0 for all attempts")
		}
		return cmp.Or(world("world", m.GetWorld()), rank("rank", m.GetRank()))
	case *musterv1.DumpRequest:
		return cmp.Or(world("world", m.GetWorld()), rank("rank", m.GetRank()))
	case *musterv1.AttendRequest:
		return attend(m)
	case *musterv1.ServeExecRequest:
		return serveExecRequest(m)
	case *musterv1.ExecRequest:
		return execRequest(m)
	case *musterv1.DeleteWorldRequest:
		return cmp.Or(write(m, m.GetMeta()), world("world", m.GetWorld()))
	case *musterv1.StartRequest:
		return start(m)
	case *musterv1.WatchRequest:
		return cmp.Or(size(m), worlds(m.GetWorlds()), atMost("kinds", len(m.GetKinds()), maxKinds), optionalJob(m.GetJob()))
	case *musterv1.HistoryRequest:
		return world("world", m.GetWorld())
	case *musterv1.ViewStopRequest:
		if m.GetOperation() == 0 {
			return Invalid("operation", "is 0: use the number that a stop returned or that the world shows")
		}
	case *musterv1.ExplainRequest:
		return cmp.Or(world("world", m.GetWorld()), rank("rank", m.GetRank()))
	case *musterv1.HostsRequest:
		return cmp.Or(atMost("hosts", len(m.GetHosts()), maxWorlds), text("name_contains", m.GetNameContains(), maxName), labels("labels", m.GetLabels()))
	case *musterv1.ScheduleHostRequest:
		return scheduleHost(m)
	case *musterv1.QueueRequest:
		return cmp.Or(size(m), worlds(m.GetWorlds()))
	case *musterv1.UsageRequest:
		return text("team", m.GetTeam(), maxName)
	case *musterv1.SetTeamRequest:
		if m.GetTeam() == "" || m.GetRemove() && (m.Limits != nil || len(m.ResetFields) > 0) {
			return Invalid("team", "name a team, and either change its limits or remove them")
		}
		return cmp.Or(write(m, m.GetMeta()), text("team", m.GetTeam(), maxName))
	case *musterv1.SetPriorityRequest:
		return cmp.Or(write(m, m.GetMeta()), world("name", m.GetName()))
	case *musterv1.DeferRequest:
		return deferRequest(m)
	case *musterv1.SetTimeLimitRequest:
		return cmp.Or(write(m, m.GetMeta()), world("world", m.GetWorld()))
	case *musterv1.FindArchiveRequest, *musterv1.DownloadArchiveRequest, *musterv1.HeldArchivesRequest, *musterv1.CopyArchiveRequest,
		*musterv1.ReadArchiveRequest, *musterv1.CommitArchiveRequest:
		return archiveRequest(m)
	case *musterv1.SubmitJobRequest, *musterv1.ChangeJobRequest, *musterv1.JobsRequest, *musterv1.TasksRequest, *musterv1.RoleAddressRequest,
		*musterv1.ListJobsRequest, *musterv1.FindJobRequest:
		return jobRequest(m)
	case *musterv1.ForecastJobRequest:
		return forecastJob(m)
	case *musterv1.JoinRequest:
		return join(m)
	case *musterv1.LeaveRequest:
		return seat("proc", m.GetProc())
	case *musterv1.SetRequest:
		return set(m)
	case *musterv1.ReleaseAlarmRequest:
		return meta(m.GetMeta())
	case *musterv1.RestoreStateRequest:
		return meta(m.GetMeta())
	case *musterv1.RejoinNodeRequest:
		return text("node", m.GetNode(), maxName)
	case *musterv1.RemoveNodeRequest:
		return cmp.Or(text("server_id", m.GetServerId(), maxName), text("successor", m.GetSuccessor(), maxName))
	case *musterv1.TransferLeaderRequest:
		return text("node", m.GetNode(), maxName)
	case *musterv1.InviteRequest:
		if w := m.GetGrant().GetWorld(); w != "" {
			return cmp.Or(write(m, m.GetMeta()), world("grant.world", w))
		}
		return write(m, m.GetMeta())
	case *musterv1.TakeRequest, *musterv1.OpenBrowserRequest:
		return maxBytes("request", proto.Size(m), maxText)
	case *musterv1.SetGroupRuleRequest:
		if m.GetGroup() == "" {
			return Invalid("group", "name a Unix group")
		}
		return write(m, m.GetMeta())
	case *musterv1.VouchRequest:
		return cmp.Or(size(m), text("machine", m.GetMachine(), maxName))
	case *musterv1.RevokeRequest:
		return cmp.Or(write(m, m.GetMeta()), text("name", m.GetName(), maxName))
	case *musterv1.SessionRequest:
		return session(m)
	}
	return nil
}

// Invalid returns a REASON_INVALID whose message starts with the name of the field.
func Invalid(field, format string, args ...any) error {
	return rpcstatus.Error(&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_INVALID, Field: field, Message: field + ": " + fmt.Sprintf(format, args...),
	})
}

// write checks what all requests that change the state have in common.
func write(m proto.Message, q *musterv1.RequestMeta) error { return cmp.Or(size(m), meta(q)) }

// size keeps a request small enough for an entry of the log and for the table of requests.
func size(m proto.Message) error { return maxBytes("request", proto.Size(m), maxRequest) }

func meta(m *musterv1.RequestMeta) error {
	return random("meta.id", m.GetId(), "request")
}

func random(field string, b []byte, each string) error {
	if len(b) != randomID {
		return Invalid(field, "%d bytes: generate %d random bytes for each %s", len(b), randomID, each)
	}
	return nil
}

func atMost[N int | uint32](field string, n, limit N) error {
	if n > limit {
		return Invalid(field, "%d: at most %d", n, limit)
	}
	return nil
}

func maxBytes(field string, n, limit int) error {
	if n > limit {
		return Invalid(field, "%d bytes: at most %d", n, limit)
	}
	return nil
}

func text(field, s string, limit int) error {
	if len(s) > limit || !utf8.ValidString(s) {
		return Invalid(field, "%d bytes: at most %d, in UTF-8", len(s), limit)
	}
	return nil
}

func address(field, a string) error {
	if a == "" {
		return nil
	}
	return wrap(field, id.Address(a).Validate())
}

// wrap names the field that an error of package id is about.
func wrap(field string, err error) error {
	if err != nil {
		return Invalid(field, "%v", err)
	}
	return nil
}

func world(field, name string) error { return wrap(field, id.WorldID(name).Validate()) }

func worlds(names []string) error {
	if err := atMost("worlds", len(names), maxWorlds); err != nil {
		return err
	}
	for _, name := range names {
		if err := world("worlds", name); err != nil {
			return err
		}
	}
	return nil
}

func rank(field string, rank uint32) error {
	if rank >= id.MaxProcs {
		return Invalid(field, "%d: must be below %d", rank, id.MaxProcs)
	}
	return nil
}

func role(r musterv1.Role) error {
	if _, known := musterv1.Role_name[int32(r)]; !known {
		return Invalid("role", "%d: no such role", r)
	}
	return nil
}

// seat checks a member's world and rank. A hello has a million of them, so field names are only
// put together for errors.
func seat(field string, p *musterv1.ProcRef) error {
	if p.GetRole() == musterv1.Role_ROLE_HOST {
		if p.GetWorld() != "" {
			return Invalid(field+".world", "%.80q: a host belongs to no world", p.GetWorld())
		}
	} else if err := id.WorldID(p.GetWorld()).Validate(); err != nil {
		return wrap(field+".world", err)
	}
	if p.GetRank() >= id.MaxProcs {
		return rank(field+".rank", p.GetRank())
	}
	return nil
}

// member checks a seat with an incarnation.
func member(field string, p *musterv1.ProcRef) error {
	if err := seat(field, p); err != nil {
		return err
	}
	if p.GetIncarnation() == 0 {
		return Invalid(field+".incarnation", "is missing: use the one that the join returned")
	}
	return nil
}
