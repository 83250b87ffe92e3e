package fsm_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

var update = flag.Bool("update", false, "write the output of scripts instead of comparing it")

// TestScripts plays the scripts in testdata.
func TestScripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) { play(t, path) })
	}
}

// play plays a script and compares its output with the expected one. With the flag -update it
// writes the output instead.
//
// Lines that begin with # are comments, indented lines are the output of the command above them,
// and all others are commands. Commands on one line, separated by " ; ", form one entry. After each
// entry the state is checked, saved and loaded, and both files are compared. A member is written as
// world/rank or host:NAME, which means the incarnation that joined last, or with a suffix
// @incarnation. A spawn order is written as 1, 2, … for the first and later ones of its rank. If an
// order or an operation is left out, it is the latest.
//
//	term                  begins a leadership term
//	at 5s                 sets the clock for what follows
//	ahead 1h              sets how far the wall clock is ahead of that
//	tick [paused]         paused: the leader was paused; stopping: it stops, and leaves no majority
//	save A · restore A    saves the state under a name; restores it and begins a term
//	rewind A              restores it as if nothing had happened since, so that no job is held
//	rebuild A             restores it into a new, empty cluster
//	stale …               applies the commands as an entry of the previous term
//	quiet …               prints nothing, and fails at a refusal
//	foreign …             applies the commands as an entry for another epoch
//
// Commands of members:
//
//	join w/0 [key=K nonce=N mode=detached|managing takeover gone=CLOCK issued=N address=A]
//	join w/0 run[=ORDER]  a program that claims the run of this spawn order
//	join host:a [slots=8 devices=0,1 only=w,v label=rack:b key=K resumes takeover gone=CLOCK issued=N]
//	            [features=F,G rename]
//	leave w/0 [nonce=N]
//	report w/0 host:a … [number=N]
//	fail w/0 ACTOR CAUSE [held[=ORDER]]
//	recover w/0 ACTOR... [held[=ORDER]]
//	says w/0 completed | failed CAUSE
//	hello w/0 … [order=N epoch=N nonce=N]
//	hello host:a … [port=P held=w/0,w/1:ORDER,w/2:ORDER:CODE features=F,G why=UNWELL address=A]
//	               [starting unextended=yes]
//	confirm w/0 | host:a [N] [port=P]
//	stopresult w/0 [OPERATION]
//	started w/0 [ORDER] [by=host:b paused=5s]
//	exited w/0 [ORDER] [code=N signal=N failure=TEXT lines=TEXT unfit unwell hostfault nouser hostlate by=host:b]
//	                   [ordered]
//
// Commands of operators:
//
//	exec w [rank=N generation=N program=P arguments=N terminal=yes]
//	upsert w shape=2,3|open [lease=5s report=1s start=… eviction=… proc=2s id=R issued=N]
//	         [replace label=k:v revision=N per=4 exec port=P ready=join keep stops]
//	         [devices=N on=k:v same=K priority=N reserved notify=URL again needs=F,G signal-to=group mpi=true]
//	         [restart=all|failed max=N window=1h pause=1s giveup=N finish=1m hang=1m environment]
//	         [standby=yes no-torchrun=yes at-once=yes labels-only whole=yes hosts=a,b avoid=c]
//	stop w … [id=R issued=N timeout=5s reason=R] · stop everything
//	restart w [all | RANK …] · delete w · start EXECUTION
//	restart w all exec=PROGRAM [merge env=A,B unset=A,B reset=FIELD no-torchrun=yes]
//	restart w all resume=yes|fresh
//	cordon a [off=yes] · drain a [timeout=5s all=yes] · open a [reason=R by=CALLER] · remove-host a
//	set NAME:VALUE … · release
//
// Commands of the leader:
//
//	expire w/0 host:a … · undeliverable host:a
//	due start|eviction|pause|lost|finish|stall w · due stop [OPERATION] · due ended GENERATION
//	brake on|off|arm SILENT/AGENTS
//	notified POSITION [of=GENERATION]
//
// Queries:
//
//	view [ended] · events [GENERATION] · supervision [all] w · status · hosts
//	notice [GENERATION] · unnotified · next w · ranks w · fields GENERATION
//	orders w/0 | host:a · explain w | w/0 · targets [OPERATION]
//
// The other files named script_*_test.go describe more.
func play(t *testing.T, path string) *fsmtest.Machine {
	t.Helper()
	src, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{}}
	s.Manual = true
	var out bytes.Buffer
	for n, line := range strings.Split(strings.TrimRight(string(src), "\n"), "\n") {
		if strings.HasPrefix(line, "    ") {
			continue
		}
		out.WriteString(line + "\n")
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		printed, err := s.line(line)
		if err != nil {
			t.Fatalf("%s:%d: %s: %v", path, n+1, line, err)
		}
		for _, l := range strings.Split(strings.TrimRight(printed, "\n"), "\n") {
			if l != "" {
				out.WriteString("    " + l + "\n")
			}
		}
		if err := s.roundTrip(); err != nil {
			t.Fatalf("%s:%d: %s: %v", path, n+1, line, err)
		}
	}
	if *update {
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got := out.String(); got != string(src) {
		t.Errorf("%s: the output differs; first difference:\n%s", path, firstDifference(string(src), got))
	}
	return s.Machine
}

func firstDifference(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	for i := range min(len(w), len(g)) {
		if w[i] != g[i] {
			return fmt.Sprintf("line %d\n  expected: %s\n  got:      %s", i+1, w[i], g[i])
		}
	}
	return fmt.Sprintf("expected %d lines, got %d", len(w), len(g))
}

type script struct {
	*fsmtest.Machine
	present map[string]*musterv1.ProcRef
	names   map[uint32]string // of hosts, by number
	nonces  int
	ids     int
	hashes  [][]byte                    // of credentials
	logins  map[string]*musterv1.Caller // the last Unix login of each user
	saved   map[string]*file
	off     bool                // the scheduler does not run
	plan    []*musterv1.Command // the last one that was printed
}

// roundTrip checks the state, saves it, and continues with the loaded one.
func (s *script) roundTrip() error {
	if err := s.State.Check(); err != nil {
		return err
	}
	if s.State.Epoch() == 0 {
		return nil
	}
	file, err := fsmtest.Encode(s.State)
	if err != nil {
		return err
	}
	loaded, err := fsm.Decode(bytes.NewReader(file))
	if err != nil {
		return err
	}
	again, err := fsmtest.Encode(loaded)
	if err != nil || !bytes.Equal(file, again) {
		return fmt.Errorf("the loaded state has another file (%v)", err)
	}
	s.State = loaded
	return nil
}

func (s *script) line(line string) (string, error) {
	words := strings.Fields(line)
	if printed, ok := s.jobQuery(words); ok {
		return printed, nil
	}
	if printed, ok := s.schedulerLine(words); ok {
		return printed, nil
	}
	switch words[0] {
	case "quiet":
		printed, err := s.line(strings.TrimPrefix(line, "quiet "))
		if err == nil && strings.Contains(printed, "refused") {
			err = errors.New(printed)
		}
		return "", err
	case "term":
		t := fsmtest.TermStart(nil)
		args, o := split(words[1:])
		t.NewSecret, t.MachineVersion = slices.Contains(args, "new"), uint32(o.number("version", fsm.MachineVersion))
		t.Fingerprints = slices.DeleteFunc(args, func(w string) bool { return w == "new" })
		s.StartTerm(t)
		return s.print(s.scheduled(fsm.Applied{})), nil
	case "sees":
		return s.sees(words[1]), nil
	case "vouch":
		return s.vouch(words[1:]), nil
	case "rules":
		return s.groupRules(words[1]), nil
	case "audit":
		return s.audit(), nil
	case "at":
		d, err := time.ParseDuration(words[1])
		s.ClockNs = int64(d)
		return "", err
	case "ahead":
		d, err := time.ParseDuration(words[1])
		s.AheadMs = d.Milliseconds()
		return "", err
	case "save":
		return "", s.save(words[1])
	case "restore":
		return s.restore(words[1])
	case "rebuild":
		return s.rebuild(words[1])
	case "rewind":
		return s.rewind(words[1])
	case "view":
		return s.view(len(words) > 1), nil
	case "events":
		return s.events(words[1:]), nil
	case "notice":
		return s.notice(words[1:]), nil
	case "unnotified":
		generations, _ := s.State.Unnotified("")
		return fmt.Sprint(generations), nil
	case "orders":
		var b strings.Builder
		for _, o := range s.State.Orders(s.ref(words[1])) {
			fmt.Fprintf(&b, "order %d to %s: %s\n", o.Id, s.printRef(o.Proc), s.printOrder(o))
		}
		return b.String(), nil
	case "explain":
		return s.explain(words[1]), nil
	case "next":
		return s.next(words[1]), nil
	case "ranks":
		return s.ranks(words[1]), nil
	case "fields":
		return s.fields(words[1:]), nil
	case "hosts":
		return s.hosts(), nil
	case "targets":
		n := s.operation(words[1:])
		var b strings.Builder
		for _, t := range s.State.ViewStop(fsm.AllRights(), &musterv1.ViewStopRequest{Operation: n}).GetTargets() {
			fmt.Fprintf(&b, "%s accepted %t done %t %s\n", s.printRef(t.Proc), t.Accepted, t.Done, t.Outcome)
		}
		return b.String(), nil
	case "supervision":
		r := s.State.Supervision(words[len(words)-1], len(words) > 2).Answer()
		out := r.Known.String() + "\n"
		for _, p := range r.Procs {
			out += s.printProc(p)
		}
		return out, nil
	case "status":
		st := s.State.Status()
		return fmt.Sprintf("%s, number %d, clock %v, %d worlds, %d procs, %d unhealthy, %d ended", fsm.PhaseName(st.Phase),
			st.Number, time.Duration(st.ClockNs), st.Worlds, st.Procs, st.Unhealthy, st.EndedWorlds), nil
	}
	stale, foreign := words[0] == "stale", words[0] == "foreign"
	line = strings.TrimPrefix(strings.TrimPrefix(line, "stale "), "foreign ")
	var commands []*musterv1.Command
	for _, one := range strings.Split(line, " ; ") {
		if one == "commit" {
			commands = append(commands, s.plan...)
			continue
		}
		c, err := s.callersCommand(strings.Fields(one))
		if err != nil {
			return "", err
		}
		commands = append(commands, c)
	}
	e := s.Seal(commands...)
	if stale {
		e.RaftTerm--
	}
	if foreign {
		e.Epoch--
	}
	return s.print(s.scheduled(s.Append(e))), nil
}

func (s *script) save(name string) (err error) {
	s.saved[name], err = fileOf(s.State)
	return err
}

func (s *script) rewind(name string) (_ string, err error) {
	if f := s.saved[name]; f != nil {
		if s.State, err = fsm.Decode(bytes.NewReader(fsmtest.File(f.records))); err != nil {
			return "", err
		}
		s.Start(nil)
		s.Apply(&musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
	}
	return s.restore(name)
}

func (s *script) rebuild(name string) (string, error) {
	start := fsmtest.TermStart(nil)
	start.ClusterId = "rebuilt"
	s.State = fsmtest.NewMachine().State
	s.StartTerm(start)
	return s.restore(name)
}

func (s *script) restore(name string) (string, error) {
	f := s.saved[name]
	if f == nil {
		return "", fmt.Errorf("no state was saved as %s", name)
	}
	id := []byte(name)
	commands := []*musterv1.Command{
		{Caller: root, Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{Meta: s.meta(nil), RestoreId: id, Header: f.header}}},
	}
	const recordsPerChunk = 2000
	for i, records := range slices.Collect(slices.Chunk(f.records, recordsPerChunk)) {
		chunk := &musterv1.RestoreChunk{RestoreId: id, Seq: uint64(i + 1), Packed: fsmtest.Pack(records)}
		commands = append(commands, &musterv1.Command{Caller: root, Body: &musterv1.Command_RestoreChunk{RestoreChunk: chunk}})
	}
	commit := &musterv1.RestoreCommit{RestoreId: id, Trailer: f.trailer}
	out := s.Apply(append(commands, &musterv1.Command{Caller: root, Body: &musterv1.Command_RestoreCommit{RestoreCommit: commit}})...)
	restored := out[len(out)-1].GetRestore()
	if restored == nil {
		return "", fmt.Errorf("not restored: %v", out)
	}
	s.Start(nil)
	s.scheduled(fsm.Applied{})
	return fmt.Sprintf("restored %d worlds, %d procs, epoch %d\n", restored.Worlds, restored.Procs, restored.Number), nil
}

func (s *script) print(a fsm.Applied) string {
	s.noteHosts()
	var b strings.Builder
	if a.Dropped {
		b.WriteString("dropped\n")
	}
	for _, o := range a.Outcomes {
		switch o := o.Body.(type) {
		case *musterv1.Outcome_Refusal:
			r := o.Refusal
			fmt.Fprintf(&b, "refused %s: %s\n", strings.TrimPrefix(r.Reason.String(), "REASON_"), r.Message)
		case *musterv1.Outcome_Join:
			s.present[s.place(o.Join.Proc)] = o.Join.Proc
			fmt.Fprintf(&b, "joined %s, lease %v, number %d\n", s.printRef(o.Join.Proc), time.Duration(o.Join.Timeouts.LeaseNs), o.Join.Number)
		case *musterv1.Outcome_Leave:
			fmt.Fprintf(&b, "left %t\n", o.Leave.Removed)
		case *musterv1.Outcome_UpsertWorld:
			u := o.UpsertWorld
			fmt.Fprintf(&b, "generation %d, changed %t, %s, label revision %d\n", u.Generation, u.Changed, fsm.StatusName(u.Condition.Status), u.LabelRevision)
			if u.Note != "" {
				fmt.Fprintf(&b, "it %s\n", u.Note)
			}
		case *musterv1.Outcome_ScheduleHost:
			answers := o.ScheduleHost.Hosts
			if len(answers) == 0 {
				answers = append(answers, o.ScheduleHost)
			}
			for _, answer := range answers {
				fmt.Fprintf(&b, "%s, stops %v\n", fsm.SchedulingName(answer.Scheduling.GetState()), answer.Worlds)
				if len(answer.AwaitedWorlds) > 0 {
					fmt.Fprintf(&b, "  waits for %v\n", answer.AwaitedWorlds)
				}
			}
		case *musterv1.Outcome_Stop:
			fmt.Fprintf(&b, "operation %d\n", o.Stop.Operation)
			for _, w := range o.Stop.Worlds {
				fmt.Fprintf(&b, "  %s %s %d\n", w.World, strings.TrimPrefix(w.Result.String(), "RESULT_"), w.Operation)
			}
		case *musterv1.Outcome_Restart:
			fmt.Fprintf(&b, "restarts %d\n", o.Restart.Ranks)
		case *musterv1.Outcome_DeleteWorld:
			fmt.Fprintf(&b, "forgot %d\n", o.DeleteWorld.Generations)
		case *musterv1.Outcome_Start:
			fmt.Fprintf(&b, "execution %s\n", o.Start.ExecutionId)
		case *musterv1.Outcome_Set:
			for _, one := range fsm.ListSettings(o.Set.Settings) {
				if one.Kind == fsm.SettingURL {
					fmt.Fprintf(&b, "%s %s\n", one.Name, one)
				} else if fsm.VersionOfSetting(one.Name) == 1 {
					fmt.Fprintf(&b, "%s %d\n", one.Name, one.Value)
				}
			}
		case *musterv1.Outcome_SubmitJob:
			j := o.SubmitJob
			fmt.Fprintf(&b, "job %s, generation %d, changed %t\n%s\n", j.Job, j.Generation, j.Changed, j.Note)
		case *musterv1.Outcome_ChangeJob:
			fmt.Fprintf(&b, "affects %d\n", o.ChangeJob.Affected)
		case *musterv1.Outcome_SetTeam:
			b.WriteString(printTeam(o.SetTeam.Team))
		case *musterv1.Outcome_Defer:
			fmt.Fprintf(&b, "changed %t, %d running, %d kept\n", o.Defer.Changed, o.Defer.Running, o.Defer.Kept)
		case *musterv1.Outcome_SetTimeLimit:
			fmt.Fprintf(&b, "it has run for %v\n", time.Duration(o.SetTimeLimit.TimeUsedNs))
		case *musterv1.Outcome_ReleaseAlarm:
			fmt.Fprintf(&b, "brake %s\n", fsm.BrakeName(o.ReleaseAlarm.Brake.State))
		case *musterv1.Outcome_Invite:
			b.WriteString("invited\n")
		case *musterv1.Outcome_Take:
			fmt.Fprintf(&b, "%s is %s\n", o.Take.Name, fsm.GrantText(o.Take.Grant))
		case *musterv1.Outcome_Revoke:
			fmt.Fprintf(&b, "revoked %d\n%s\n", o.Revoke.Revoked, strings.Join(o.Revoke.Notes, "\n"))
		case *musterv1.Outcome_Security:
			fmt.Fprintf(&b, "secured %t by %s, previous %q\n", o.Security.Secured, o.Security.Fingerprint, o.Security.Previous)
		case *musterv1.Outcome_Verdicts:
			for _, v := range o.Verdicts.Verdicts {
				fmt.Fprintf(&b, "verdict %s %s", s.printRef(v.Proc), strings.TrimPrefix(v.Kind.String(), "KIND_"))
				if v.HeldOrder != 0 {
					fmt.Fprintf(&b, " (order %d)", v.HeldOrder)
				}
				if v.Status != 0 {
					fmt.Fprintf(&b, " %s", fsm.StatusName(v.Status))
				}
				if v.Replaced {
					b.WriteString(", kill it")
				}
				b.WriteString("\n")
			}
		}
	}
	if len(a.Effects.Notify) > 0 {
		fmt.Fprintf(&b, "events to post of %v\n", a.Effects.Notify)
	}
	for _, e := range a.Effects.Ended {
		if len(e.Hosts) == 0 {
			continue
		}
		fmt.Fprintf(&b, "%s has ended:", e.World)
		for _, host := range e.Hosts {
			b.WriteString(" tell " + s.place(host))
		}
		b.WriteString("\n")
	}
	return b.String()
}

// noteHosts learns the names of the hosts. Those of hosts that have left are kept.
func (s *script) noteHosts() {
	if r, err := s.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{}); err == nil {
		for _, h := range r.Hosts {
			s.names[h.Proc.Rank] = h.Name
		}
	}
}

func (s *script) place(p *musterv1.ProcRef) string {
	if p.Role == musterv1.Role_ROLE_HOST {
		return "host:" + s.names[p.Rank]
	}
	return fmt.Sprintf("%s/%d", p.World, p.Rank)
}

func (s *script) printRef(p *musterv1.ProcRef) string {
	return fmt.Sprintf("%s@%d", s.place(p), p.Incarnation)
}

// ref parses a member.
func (s *script) ref(word string) *musterv1.ProcRef {
	name, inc, explicit := strings.Cut(word, "@")
	if p := s.present[name]; p != nil && !explicit {
		return p
	}
	n, _ := strconv.ParseUint(inc, 10, 64)
	if strings.HasPrefix(name, "host:") {
		return id.Host(s.present[name].GetRank()).Ref(n)
	}
	world, rank, _ := strings.Cut(name, "/")
	r, _ := strconv.ParseUint(rank, 10, 32)
	return id.Worker(world, uint32(r)).Ref(n)
}

func (s *script) view(ended bool) string {
	v, err := s.State.View(&musterv1.ViewRequest{IncludeEnded: ended})
	if err != nil {
		return err.Error()
	}
	var b strings.Builder
	for _, w := range v.Worlds {
		fmt.Fprintf(&b, "%s generation %d %s since %v: %s (%d of %d joined, %d healthy)\n", w.World, w.Generation,
			fsm.StatusName(w.Condition.Status), time.Duration(w.Condition.SinceNs), w.Condition.Reason, w.Joined, w.Wanted, w.Healthy)
		if w.Attempt > 1 {
			fmt.Fprintf(&b, "  attempt %d, %d restarts count\n", w.Attempt, w.Restarts)
		}
		for _, p := range w.Procs {
			b.WriteString(s.printProc(p))
		}
	}
	return b.String()
}

func (s *script) printProc(p *musterv1.ProcView) string {
	out := fmt.Sprintf("  %s %s, silent for %v", s.printRef(p.Proc), fsm.HealthName(p.Health), time.Duration(p.ReportAgeNs))
	if a := p.Assignment; a != nil {
		out += fmt.Sprintf(", %s by order %d to %q", strings.ToLower(strings.TrimPrefix(a.State.String(), "STATE_")), a.Order, p.Machine)
		if a.Claimed {
			out += ", claimed"
		}
	}
	if p.Cause != "" {
		out += ": " + p.Cause
	}
	for _, f := range p.FailedActors {
		out += fmt.Sprintf("; %s failed: %s", f.Actor, f.Cause)
	}
	return out + "\n"
}

func (s *script) events(words []string) string {
	return printEvents(s.State.Events(generationOf(words), 0))
}

func generationOf(words []string) (generation uint64) {
	if len(words) > 0 {
		generation, _ = strconv.ParseUint(words[0], 10, 64)
	}
	return generation
}

func (s *script) notice(words []string) string {
	n := s.State.NextNotice(generationOf(words))
	if n == nil {
		return "nothing to post"
	}
	return fmt.Sprintf("to %s, up to position %d, %d missing\n%s", n.URL, n.Position, n.Skipped+n.Dropped, printEvents(n.Events))
}

func printEvents(events []*musterv1.Event) string {
	var b strings.Builder
	for _, e := range events {
		fmt.Fprintf(&b, "%d %s", e.Number, strings.TrimPrefix(e.Kind.String(), "KIND_"))
		if e.World != "" {
			fmt.Fprintf(&b, " %s", e.World)
		}
		for rank := range id.Ranks(e.Ranks) {
			fmt.Fprintf(&b, " %d", rank)
		}
		if e.Status != 0 {
			fmt.Fprintf(&b, " %s", fsm.StatusName(e.Status))
		}
		fmt.Fprintf(&b, ": %s", e.Text)
		if e.Caller != "" {
			b.WriteString(" (by " + e.Caller + ")")
		}
		b.WriteString("\n")
	}
	return b.String()
}
