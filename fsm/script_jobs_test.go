package fsm_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Scripts have these commands about jobs. A role also takes the options of upsert.
//
//	submit J [primary=R,S array=0-9:2,20 atonce=N after=X,Y:any numbered replace environment]
//	         [after=X:failure after=X@GENERATION namesakes=yes short=yes by=SUBMITTER]
//	       + ROLE [replicas=N min=N restarts=N after=R:live,S:completed arg=TEXT] + ROLE …
//	job stop|retry|delete J · job scale J N [role=R]
//
// With restarts=instead, the restart policy of a role restarts the job instead of its worlds.
//
// Queries, which take as=CALLER:
//
//	jobs [J] · tasks J [from=N only=failed] · address J ROLE [replica=N] · programs host:a
//	terms w · bill NAME

// jobCommand parses one of these commands; nil if it is another one.
func (s *script) jobCommand(words []string) proto.Message {
	if words[0] == "submit" {
		return s.submitJob(strings.Split(strings.Join(words[1:], " "), " + "))
	}
	if words[0] != "job" {
		return nil
	}
	args, o := split(words[1:])
	q := &musterv1.ChangeJobRequest{Meta: s.meta(o), Job: args[1], Generation: o.number("generation", 0)}
	switch args[0] {
	case "stop":
		q.Change = &musterv1.ChangeJobRequest_Stop_{Stop: &musterv1.ChangeJobRequest_Stop{Reason: strings.ReplaceAll(o["reason"], "+", " ")}}
	case "scale":
		q.Change = &musterv1.ChangeJobRequest_Scale_{Scale: &musterv1.ChangeJobRequest_Scale{Role: o["role"], Replicas: atou(args[2])}}
	case "repeat":
		q.Change = &musterv1.ChangeJobRequest_Again_{Again: &musterv1.ChangeJobRequest_Again{}}
	case "retry":
		q.Change = &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
	case "delete":
		q.Change = &musterv1.ChangeJobRequest_Delete_{Delete: &musterv1.ChangeJobRequest_Delete{}}
	}
	return q
}

func atou(text string) uint32 {
	n, _ := strconv.ParseUint(text, 10, 32)
	return uint32(n)
}

func (s *script) submitJob(parts []string) *musterv1.SubmitJobRequest {
	args, o := split(strings.Fields(parts[0]))
	spec := &musterv1.JobSpec{Job: args[0], Primary: list(o["primary"]), Environment: s.upsert(args[0], o).Spec.Environment}
	for _, d := range list(o["after"]) {
		name, anyEnd := strings.CutSuffix(d, ":any")
		name, onlyFailure := strings.CutSuffix(name, ":failure")
		name, onStart := strings.CutSuffix(name, ":start")
		name, generation, _ := strings.Cut(name, "@")
		spec.After = append(spec.After, &musterv1.Dependency{Name: name, Generation: uint64(atou(generation)), AnyEnd: anyEnd, OnlyFailure: onlyFailure, OnStart: onStart})
	}
	spec.AfterNamesakes = o.has("namesakes")
	if o.has("array") {
		spec.Array = &musterv1.Array{AtOnce: atou(o["atonce"]), MaxFailed: atou(o["maxfailed"])}
	}
	for _, r := range list(o["array"]) {
		r, step, _ := strings.Cut(r, ":")
		first, last, _ := strings.Cut(r, "-")
		spec.Array.Ranges = append(spec.Array.Ranges,
			&musterv1.Array_Range{First: atou(first), Last: atou(cmp.Or(last, first)), Step: atou(step)})
	}
	for _, part := range parts[1:] {
		args, o := split(strings.Fields(part + " exec"))
		u := s.upsert("", o)
		u.Spec.Exec.Args = list(o["arg"])
		role := &musterv1.RoleSpec{
			Name: args[0], World: u.Spec, Labels: u.Labels, Replicas: atou(o["replicas"]), MinReplicas: o.given("min"),
			JobRestarts: atou(o["restarts"]),
		}
		if o["restarts"] == "instead" {
			role.JobRestarts, role.JobRestart, u.Spec.Restart = u.Spec.Restart.MaxRestarts, u.Spec.Restart, nil
		}
		for _, c := range list(o["after"]) {
			other, until, _ := strings.Cut(c, ":")
			number := musterv1.RoleCondition_Until_value["UNTIL_"+strings.ToUpper(until)]
			role.After = append(role.After, &musterv1.RoleCondition{Role: other, Until: musterv1.RoleCondition_Until(number)})
		}
		spec.Roles = append(spec.Roles, role)
	}
	return &musterv1.SubmitJobRequest{
		Meta: s.meta(o), Spec: spec, Numbered: len(args) > 1, ReplaceEnded: o.has("replace"),
		NumberIfTaken: o.has("short"), Submitter: o["by"], Deferral: s.deferral(o),
	}
}

// jobQuery plays one of these queries; ok is false if the line is something else.
func (s *script) jobQuery(words []string) (printed string, ok bool) {
	args, o := split(words[1:])
	rights, _ := s.State.RightsOf(s.caller(cmp.Or(o["as"], "root")))
	var b strings.Builder
	switch words[0] {
	case "jobs":
		for _, j := range s.State.Jobs(rights, &musterv1.JobsRequest{Job: strings.Join(args, ""), IncludeEnded: true}).Jobs {
			b.WriteString(printJob(j))
		}
		return cmp.Or(b.String(), "none"), true
	case "terms":
		generations := s.State.History(rights, args[0]).Generations
		w := generations[len(generations)-1].World
		return fmt.Sprintf("generation %d: priority %d, time limit %v, start timeout %v, GPUs of slots %v", w.Generation,
			w.Spec.Priority, time.Duration(w.Spec.TimeLimitNs), time.Duration(w.Timeouts.StartNs), s.State.SlotGPUs(w.World)), true
	case "resources":
		r := s.State.Record(rights, args[0], 0).Spec.GetResources()
		return fmt.Sprintf("%g CPUs (default %v), %g GiB (default %v)",
			float64(r.GetMilliCpus())/1000, r.GetHasDefaultCpus(), float64(r.GetMemoryBytes())/(1<<30), r.GetHasDefaultMemory()), true
	case "why":
		return s.why(args, o), true
	case "account":
		return s.accountQuery(rights, args), true
	case "bill":
		return s.billQuery(rights, args[0]), true
	case "list", "find":
		return s.listQuery(rights, words[0], args, o), true
	case "tasks":
		page, refusal := s.State.Tasks(rights, &musterv1.TasksRequest{Job: args[0], FromIndex: atou(o["from"]), OnlyFailed: o.has("only")})
		for _, t := range page.GetTasks() {
			if fmt.Fprintf(&b, "%d %s", t.Index, fsm.StatusName(t.Status)); t.Code != nil {
				fmt.Fprintf(&b, " (%d)", *t.Code)
			}
			b.WriteString(", ")
		}
		return strings.TrimSuffix(b.String(), ", ") + refusal.GetMessage(), true
	case "address":
		at, refusal := s.State.RoleAddress(rights, &musterv1.RoleAddressRequest{Job: args[0], Role: args[1], Replica: atou(o["replica"])})
		return cmp.Or(refusal.GetMessage(), fmt.Sprintf("%q, port %d", at.GetAddress(), at.GetPort())), true
	case "programs":
		for _, order := range s.State.Orders(s.ref(args[0])) {
			if spawn := order.GetSpawn(); spawn != nil {
				fmt.Fprintf(&b, "%s: %q", s.place(spawn.Proc), spawn.Exec.Args)
				for _, v := range spawn.Exec.Variables {
					fmt.Fprintf(&b, " %s=%s", v.Key, v.Value)
				}
				if spawn.LogFile != "" {
					fmt.Fprintf(&b, " >> %s", spawn.LogFile)
				}
				if spawn.ErrorFile != "" {
					fmt.Fprintf(&b, " 2>> %s (shared %v)", spawn.ErrorFile, spawn.SharesErrorFile)
				}
				if spawn.Exec.Script != "" {
					fmt.Fprintf(&b, ", with the script %s", spawn.Exec.Script)
				}
				if spawn.UnixUser != "" || spawn.Environment != nil {
					fmt.Fprintf(&b, ", as %q in the environment %q", spawn.UnixUser, spawn.Environment.GetSealed())
				}
				b.WriteString("\n")
			}
		}
		return cmp.Or(b.String(), "none"), true
	}
	return "", false
}

func printJob(j *musterv1.JobView) string {
	text := fmt.Sprintf("%s generation %d %s: %s\n", j.Job, j.Generation, fsm.StatusName(j.Condition.Status), j.Condition.Reason)
	if j.FailedWorld != "" {
		text += fmt.Sprintf("  %d restarts; %s: %s\n", j.Restarts, j.FailedWorld, j.FirstCause.Text)
	}
	for _, r := range j.Roles {
		text += fmt.Sprintf("  %s of %d: %d waiting, %d running, %d completed, %d failed, %d stopped", r.Name, r.Replicas,
			r.Waiting, r.Running, r.Completed, r.Failed, r.Stopped)
		if r.Restarts > 0 {
			text += fmt.Sprintf(", charged %d", r.Restarts)
		}
		for _, w := range r.Worlds {
			text += fmt.Sprintf("; %s (%d) %s", w.World, w.Generation, fsm.StatusName(w.Status))
		}
		text += "\n"
	}
	return text
}
