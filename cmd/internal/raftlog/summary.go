package raftlog

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The log has requests as clients sent them, with command lines, variables, keys and URLs. So no
// command is printed whole and then redacted. Instead, subject is the list of allowed fields: it
// reads names, numbers and enum values, and no free text such as a reason. A field that is added to
// a command stays hidden until it is added here, and to the list in summary_test.go.

// The kinds that are not named after a field of Command.body.
const (
	kindHeartbeat     = "heartbeat" // a report that only says that members are alive
	kindProgress      = "progress"  // answers that only have the progress of ranks
	kindConfiguration = "configuration"
	kindNoOp          = "no-op"   // Raft's first entry of a term
	kindUnknown       = "unknown" // from a newer release
)

// maxListed is how many items a subject names. It counts the others.
const maxListed = 8

// isRoutine reports whether a command is one that a cluster repeats while nothing happens.
func isRoutine(c *musterv1.RaftLogCommand) bool {
	return slices.Contains([]string{"tick", kindHeartbeat, kindProgress, kindNoOp}, c.Kind)
}

func summarize(c *musterv1.Command) *musterv1.RaftLogCommand {
	text, _ := subject(c)
	return &musterv1.RaftLogCommand{Caller: caller(c.Caller), Kind: kind(c), Subject: text}
}

func caller(c *musterv1.Caller) string {
	return name(cmp.Or(fsm.CallerName(c), c.GetAddress()))
}

func kind(c *musterv1.Command) string {
	isNews := func(a *musterv1.Answer) bool { return a.GetProgress() == nil }
	switch {
	case c.GetReport() != nil && !slices.ContainsFunc(c.GetReport().Reports, hasNews):
		return kindHeartbeat
	case c.GetAnswers() != nil && !slices.ContainsFunc(c.GetAnswers().Answers, isNews):
		return kindProgress
	}
	return chosenField(c, "body")
}

// subject returns what a command concerns. ok is false for a command that has no case here.
func subject(c *musterv1.Command) (text string, ok bool) {
	switch b := c.Body.(type) {
	// Members.
	case *musterv1.Command_Join:
		text = proc(&musterv1.ProcRef{World: b.Join.World, Rank: b.Join.Rank})
		if b.Join.Role == musterv1.Role_ROLE_HOST {
			text = "host " + name(b.Join.Machine)
		}
	case *musterv1.Command_Leave:
		text = proc(b.Leave.Proc)
	case *musterv1.Command_Hello:
		text = list(b.Hello.Members, func(m *musterv1.HelloMember) string { return proc(m.Proc) })
	case *musterv1.Command_Report:
		text = reports(b.Report)
	case *musterv1.Command_Answers:
		text = list(b.Answers.Answers, answer)
	case *musterv1.Command_Expire:
		text = list(b.Expire.Procs, proc)
	case *musterv1.Command_Undeliverable:
		text = list(b.Undeliverable.Orders, func(o *musterv1.OverdueOrder) string { return proc(o.Proc) })

	// Worlds and jobs.
	case *musterv1.Command_UpsertWorld:
		text = name(b.UpsertWorld.Spec.GetWorld())
	case *musterv1.Command_Stop:
		text = list(b.Stop.Worlds, name)
		if b.Stop.Everything {
			text = "everything"
		}
	case *musterv1.Command_Restart:
		text = name(b.Restart.World)
	case *musterv1.Command_DeleteWorld:
		text = name(b.DeleteWorld.World)
	case *musterv1.Command_SetTimeLimit:
		text = name(b.SetTimeLimit.World)
	case *musterv1.Command_SetPriority:
		text = fmt.Sprintf("%s: %d", name(b.SetPriority.Name), b.SetPriority.Priority)
	case *musterv1.Command_Defer:
		text = name(b.Defer.Name) + ": " + chosenField(b.Defer, "change")
	case *musterv1.Command_SubmitJob:
		text = name(b.SubmitJob.Spec.GetJob())
	case *musterv1.Command_ChangeJob:
		text = name(b.ChangeJob.Job) + ": " + chosenField(b.ChangeJob, "change")
	case *musterv1.Command_Exec:
		text = name(b.Exec.World)
	case *musterv1.Command_KeepArchive:
		text = fmt.Sprint(b.KeepArchive.Archive.GetBytes(), " bytes")

	// Decisions of the leader, which knows a world by its generation.
	case *musterv1.Command_Place:
		text = place(b.Place)
	case *musterv1.Command_PlaceGang:
		text = list(b.PlaceGang.Places, place)
	case *musterv1.Command_Preempt:
		text = list(b.Preempt.Victims, generation) + ", for " + generation(b.Preempt.Place.GetGeneration())
	case *musterv1.Command_Postpone:
		text = generation(b.Postpone.Generation)
	case *musterv1.Command_Grow:
		text = generation(b.Grow.Generation)
	case *musterv1.Command_CollectiveFinding:
		text = generation(b.CollectiveFinding.Generation)
	case *musterv1.Command_GpuFindings:
		text = list(b.GpuFindings.Idle, func(i *musterv1.GPUFindings_Idle) string { return generation(i.Generation) + " idle" })
	case *musterv1.Command_Due:
		text = deadlines(b.Due)
	case *musterv1.Command_Notified:
		text = "the cluster"
		if b.Notified.Generation != 0 {
			text = generation(b.Notified.Generation)
		}
	case *musterv1.Command_Reseal:
		text = name(b.Reseal.World)

	// The cluster.
	case *musterv1.Command_TermStart:
		text = "leader " + name(cmp.Or(b.TermStart.Node, b.TermStart.ServerId))
	case *musterv1.Command_NodeStart:
		text = name(b.NodeStart.Node.GetName())
	case *musterv1.Command_Brake:
		text = fmt.Sprintf("%d of %d agents silent", b.Brake.Silent, b.Brake.Agents)
	case *musterv1.Command_Set: // not the values, of which one is a URL
		text = list(b.Set.Changes, func(s *musterv1.SettingChange) string { return name(s.Name) })
	case *musterv1.Command_SetTeam:
		text = name(b.SetTeam.Team)
	case *musterv1.Command_ScheduleHost:
		text = scheduling(b.ScheduleHost)
	case *musterv1.Command_RestoreChunk:
		text = fmt.Sprint("chunk ", b.RestoreChunk.Seq)
	case *musterv1.Command_Tick, *musterv1.Command_Start, *musterv1.Command_ReleaseAlarm,
		*musterv1.Command_RestoreBegin, *musterv1.Command_RestoreCommit, *musterv1.Command_RestoreAbort:
		// The kind says it all.

	// Access.
	case *musterv1.Command_Invite:
		text = name(b.Invite.Name) + ": " + fsm.RoleName(b.Invite.Grant.GetRole())
	case *musterv1.Command_Take:
		text = name(b.Take.Machine)
	case *musterv1.Command_SetGroupRule:
		text = name(b.SetGroupRule.Group)
	case *musterv1.Command_Vouch:
		text = name(b.Vouch.UnixUser)
	case *musterv1.Command_Revoke:
		text = name(b.Revoke.Name)
	case *musterv1.Command_Secure:
		text = "on"
		if b.Secure.Off {
			text = "off"
		}
	case *musterv1.Command_Rotate, *musterv1.Command_Retire, *musterv1.Command_OpenBrowser, *musterv1.Command_CloseBrowser:
		// Their fields identify credentials.
	default:
		return "", false
	}
	return text, true
}

// reports lists the members that have news, or else those that are alive.
func reports(batch *musterv1.ReportBatch) string {
	var news, alive []string
	for _, g := range batch.Groups {
		ranks := id.FormatRuns(g.Ranks.GetRuns())
		if g.Ranks.GetRole() == musterv1.Role_ROLE_HOST {
			alive = append(alive, "host "+ranks)
		} else {
			alive = append(alive, name(g.Ranks.GetWorld())+"["+ranks+"]")
		}
	}
	for _, r := range batch.Reports {
		switch {
		case !hasNews(r):
			alive = append(alive, proc(r.Proc))
		case r.Health != musterv1.Health_HEALTH_UNSPECIFIED:
			news = append(news, proc(r.Proc)+" "+word(r.Health, "HEALTH_"))
		default:
			news = append(news, fmt.Sprintf("%s actors: %d failed, %d recovered", proc(r.Proc), len(r.FailedActors), len(r.RecoveredActors)))
		}
	}
	if len(news) > 0 {
		return join(news)
	}
	return join(alive)
}

func hasNews(r *musterv1.ProcReport) bool {
	return r.Health != musterv1.Health_HEALTH_UNSPECIFIED || len(r.FailedActors)+len(r.RecoveredActors) > 0
}

// answer returns, for example, "train[0] exited".
func answer(a *musterv1.Answer) string {
	about := cmp.Or(a.GetConfirm().GetProc(), a.GetStopResult().GetProc(), a.GetStarted().GetProc(), a.GetExited().GetProc(),
		a.GetProgress().GetHost(), a.GetGpus().GetHost(), a.Host)
	return proc(about) + " " + chosenField(a, "body")
}

// deadlines returns the kinds of the deadlines that have passed, such as "time-limits".
func deadlines(due *musterv1.Due) string {
	var kinds []string
	m := due.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		if field := m.Descriptor().Fields().Get(i); m.Has(field) {
			kinds = append(kinds, hyphenated(string(field.Name())))
		}
	}
	return join(kinds)
}

// scheduling returns, for example, "a; b: cordoned".
func scheduling(q *musterv1.ScheduleHostRequest) string {
	hosts := q.Hosts
	if q.Host != "" {
		hosts = append([]string{q.Host}, hosts...)
	}
	state := word(q.State, "STATE_")
	switch {
	case q.Remove:
		state = "removed"
	case q.StopAll:
		state += ", stops all"
	case q.State == musterv1.Scheduling_STATE_UNSPECIFIED:
		state = "open"
	}
	return list(hosts, name) + ": " + state
}

func place(p *musterv1.Place) string {
	return fmt.Sprintf("%s, attempt %d", generation(p.Generation), p.Attempt)
}

func generation(number uint64) string { return fmt.Sprint("generation ", number) }

// proc returns, for example, "train[0]" or "host 7".
func proc(p *musterv1.ProcRef) string {
	if p.GetRole() == musterv1.Role_ROLE_HOST {
		return fmt.Sprint("host ", p.GetRank())
	}
	return fmt.Sprintf("%s[%d]", name(p.GetWorld()), p.GetRank())
}

var (
	// nameCharacters matches the names of jobs, hosts, people and settings, and a caller's address.
	nameCharacters = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\pL\p{Nd}._@+:%\[\]-]*$`) })
	// credential matches the beginning of a token or of a cluster's secret. A job that is named after
	// its command has only that part.
	credential = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`m[bgipt]1-[0-9a-v]{16}|muster-secret-`) })
)

// name returns a name that a caller has chosen. The log also has requests that were refused, so the
// name may be any text, even a token that was pasted into the wrong place.
func name(text string) string {
	if !nameCharacters().MatchString(text) || credential().MatchString(text) {
		return "(hidden)"
	}
	return fmt.Sprintf("%.*s", fsm.MaxName, text)
}

// chosenField returns the name of the field that is set in a oneof, and not its value.
func chosenField(message proto.Message, oneof protoreflect.Name) string {
	m := message.ProtoReflect()
	field := m.WhichOneof(m.Descriptor().Oneofs().ByName(oneof))
	if field == nil {
		return kindUnknown
	}
	return hyphenated(string(field.Name()))
}

// word returns the name of an enum value without its prefix.
func word(value fmt.Stringer, prefix string) string {
	return hyphenated(strings.TrimPrefix(value.String(), prefix))
}

func hyphenated(identifier string) string {
	return strings.ToLower(strings.ReplaceAll(identifier, "_", "-"))
}

func list[T any](items []T, describe func(T) string) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = describe(item)
	}
	return join(texts)
}

func join(texts []string) string {
	if len(texts) > maxListed {
		return fmt.Sprintf("%s; and %d more", join(texts[:maxListed]), len(texts)-maxListed)
	}
	return strings.Join(texts, "; ")
}
