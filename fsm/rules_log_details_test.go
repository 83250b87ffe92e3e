package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// lastRulesWithoutCodes is the version of v1.4.0.
const lastRulesWithoutCodes = 5

// detailScene plays the lines of a script, separated by " | ", for a test that looks at fields.
type detailScene struct {
	*script
	t *testing.T
}

func newDetailScene(t *testing.T, rules int, lines string) detailScene {
	s := detailScene{t: t, script: &script{
		Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{},
	}}
	s.Manual = true
	s.do(fmt.Sprint("term aaaa version=", rules))
	s.do("join host:a slots=16 features=environment,exec,notices,private,script,steps,unprivileged | " + lines)
	return s
}

func (s detailScene) do(lines string) {
	for line := range strings.SplitSeq(lines, " | ") {
		verb, _, _ := strings.Cut(line, " ")
		needsCaller := slices.Contains(strings.Fields("confirm exited invite job join progress restart set stop submit upsert"), verb)
		if needsCaller && !strings.Contains(line, " as=") {
			line += " as=root"
		}
		_, err := s.line("quiet " + line)
		require.NoError(s.t, err, line)
		require.NoError(s.t, s.roundTrip(), line)
	}
}

func (s detailScene) parse(line string) *musterv1.Command {
	command, err := s.callersCommand(strings.Fields(line))
	require.NoError(s.t, err)
	return command
}

func (s detailScene) summary(name string) *musterv1.JobSummary {
	found, refusal := s.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name})
	require.Nil(s.t, refusal)
	return found.Job
}

func TestDependencies_IgnoreTheReasonOfAStop(t *testing.T) {
	const reason = " reason=it+waited+for+a+failure+of+mine | obey"
	for kind, c := range map[string]struct{ create, stop, name string }{
		"world":   {"upsert x shape=1 exec", "stop x", "x"},
		"private": {"invite ann user team=red lasting | upsert x shape=1 exec private=yes as=ann", "stop x", "x"},
		"roles":   {"submit x + main", "job stop x", "x"},
		"replica": {"submit x + main", "stop x-main-0", "x-main-0"},
		"array":   {"submit x array=0-3 atonce=1 + task", "job stop x", "x"},
		"task":    {"submit x array=0-3 atonce=1 + task", "job stop x", "x-3"},
	} {
		t.Run(kind, func(t *testing.T) {
			after := " after=" + c.name + ":failure + main | obey"
			for rules, want := range map[int]musterv1.Status{
				lastRulesWithoutCodes: musterv1.Status_STATUS_FAILED, fsm.MachineVersion: musterv1.Status_STATUS_LIVE,
			} {
				s := newDetailScene(t, rules, c.create+" | submit early"+after+" | "+c.stop+reason)
				assert.Equal(t, want, s.summary("early").Status)
				s.do("upgrade | save A | restore A | submit late" + after)
				assert.Zero(t, s.summary("late").Failure)
				if c.name == "x" {
					s.do("set ended-worlds:0 | tick | submit latest" + after)
					assert.True(t, s.summary("x").OnlyHistory)
					assert.Zero(t, s.summary("latest").Failure)
				}
			}
		})
	}
}

func TestDependencies_AChainEndsUnderAllRules(t *testing.T) {
	const notNeeded = musterv1.Detail_CODE_NOT_NEEDED
	for rules, stored := range map[int]musterv1.Detail_Code{lastRulesWithoutCodes: 0, fsm.MachineVersion: notNeeded} {
		s := newDetailScene(t, rules, "upsert good shape=1 exec | submit x array=0-1 after=good:failure + task | obey | exited good/0")
		s.do("upgrade | save A | restore A | submit of-job after=x:failure + main | submit of-task after=x-1:failure + main")
		s.do("set ended-worlds:0 | tick | submit of-record after=x:failure + main")
		assert.True(t, s.summary("x").OnlyHistory)
		assert.Equal(t, stored, s.summary("x").Detail.GetCode())
		for _, name := range []string{"of-job", "of-task", "of-record"} {
			assert.Equal(t, notNeeded, s.summary(name).Detail.GetCode(), name)
		}
	}
}

func TestExit_TellsALackOfMemoryInAnyWords(t *testing.T) {
	for rules, want := range map[int]musterv1.Failure{
		lastRulesWithoutCodes: musterv1.Failure_FAILURE_SIGNAL, fsm.MachineVersion: musterv1.Failure_FAILURE_OUT_OF_MEMORY,
	} {
		for _, option := range []string{"", "private=yes as=ann"} {
			s := newDetailScene(t, rules, "invite ann user team=red lasting | upsert w shape=1 exec "+option+" | obey")
			s.do("exited w/0 signal=9 failure=full oom=yes")
			assert.Equal(t, want, s.summary("w").Failure, option)
		}
	}
}

// The patterns in the tests named TestReleasedSentences are those of the clients and agents up to
// v1.4.0. If one fails, restore the sentence.

func TestReleasedSentences_OfRefusals(t *testing.T) {
	const people = "invite ann user team=red lasting | invite bob user team=red lasting | " +
		"invite eve user team=blue lasting | invite op operator team=red lasting | "
	const jobs = "upsert w shape=1 exec port=7000 as=ann | upsert p shape=1 exec private=yes as=ann | " +
		"submit j as=ann + a | upsert k-0 shape=1 as=ann | upsert over shape=1 as=ann | stop over as=ann | confirm host:a"
	for _, c := range []struct{ line, pattern, detail string }{
		{"upsert w shape=1 as=eve", `NOT_ALLOWED.*: cannot create job .*belongs to another team;`, "NAME_OF_OTHER_TEAM [w]"},
		{"submit j as=eve + a", `NOT_ALLOWED.*belongs to another team;`, "NAME_OF_OTHER_TEAM [j]"},
		{"submit k array=0-1 as=eve + a", `ALREADY_EXISTS.*belongs to another team;`, "NAME_OF_OTHER_TEAM [k-0]"},
		{"upsert w shape=1 as=bob", `NOT_ALLOWED.* belongs to `, "NAME_OF_OTHER_OWNER [w]"},
		{"upsert w shape=1 label=a:b as=bob", `NOT_ALLOWED.* belongs to .*; ask its owner or an operator$`, "NAME_OF_OTHER_OWNER [w]"},
		{"upsert p shape=1 as=op", `NOT_ALLOWED.* belongs to `, "NAME_OF_OTHER_OWNER [p]"},
		{"submit j as=bob + a", `NOT_ALLOWED.* belongs to `, "NAME_OF_OTHER_OWNER [j]"},
		{"upsert w shape=2 as=ann", `CONTRADICTS.* and differs`, "SPEC_DIFFERS [w]"},
		{"submit j as=ann + b", `CONTRADICTS.* and differs`, "SPEC_DIFFERS [j]"},
		{"upsert over shape=1 as=ann", `WORLD_ENDED.* has ended \(`, "UNSPECIFIED []"},
		{"exec w rank=0 program=ls as=ann", `CONTRADICTS rank: .*has not started yet`, "RANK_NOT_STARTED []"},
		{"stop p as=w/0", `; give the program a token in`, "NEEDS_TOKEN []"},
		{"delete w as=eve", `there is no job w$`, "NO_SUCH_JOB [w]"},
		{"delete x as=eve", `there is no job x$`, "NO_SUCH_JOB [x]"},
		{"restart x all as=eve", `there is no job x$`, "NO_SUCH_JOB [x]"},
		{"job stop j as=eve", `there is no job j$`, "NO_SUCH_JOB [j]"},
		{"job stop x as=eve", `there is no job x$`, "NO_SUCH_JOB [x]"},
	} {
		for rules, want := range map[int]string{lastRulesWithoutCodes: "UNSPECIFIED []", fsm.MachineVersion: c.detail} {
			s := newDetailScene(t, rules, people+jobs)
			command := s.parse(c.line)
			for range 2 { // the retry gets a remembered answer
				r := s.Apply(command)[0].GetRefusal()
				assert.Regexp(t, c.pattern, fmt.Sprintf("%v %s: %s", r.GetReason(), r.GetField(), r.GetMessage()), c.line)
				assert.Equal(t, "CODE_"+want, fmt.Sprint(r.GetDetail().GetCode(), r.GetDetail().GetArgs()), c.line)
			}
		}
	}
}

func TestReleasedSentences_OfConditions(t *testing.T) {
	const runs, awaits = "upsert w shape=1 exec | obey | ", "upsert x shape=1 exec | submit w after=x + a"
	for lines, pattern := range map[string]string{
		"upsert w shape=99 exec":               `^waits for hosts`,
		"submit w + a shape=99":                `^waits for hosts`,
		"submit w array=0-1 + a shape=99":      `^waits for hosts`,
		awaits:                                 `^waits for the end of `,
		awaits + " | obey | exited x/0 code=1": `^it waited for `,
		runs + "exited w/0 code=1":             `exited with code`,
		runs + "exited w/0 signal=9":           `was ended by`,
	} {
		assert.Regexp(t, pattern, newDetailScene(t, fsm.MachineVersion, lines).summary("w").Reason, lines)
	}
}

func TestReleasedSentences_OfTrouble(t *testing.T) {
	explain := func(lines string) *musterv1.ExplainResponse {
		answer, _ := newDetailScene(t, fsm.MachineVersion, lines).State.Explain(fsm.AllRights(), &musterv1.ExplainRequest{World: "w"})
		return answer
	}
	events := explain("upsert w shape=1 exec restart=all max=3 pause=1s | obey | exited w/0 code=1").Events
	var pauses []string
	for _, e := range events {
		if e.Detail.GetCode() == musterv1.Detail_CODE_PAUSES {
			pauses = append(pauses, e.Text)
		}
	}
	require.Len(t, pauses, 1)
	assert.Regexp(t, `^attempt \d+ begins after a pause`, pauses[0])

	stall := explain("upsert w shape=1 exec restart=all max=3 hang=1s | obey | at 2s | progress w/0 step=1 age=2s stall=waiting | " +
		"at 1m | due stall w").World.FirstCause
	assert.Equal(t, "no progress", stall.GetExit().GetFailure())
	assert.Equal(t, musterv1.Detail_CODE_STALLED, stall.GetDetail().GetCode())

	late := explain("upsert w shape=2 exec restart=all max=3 hang=5s watched=yes | obey | at 6s | " +
		"progress w/0 age=3s nearstimeout=yes | verdict w text=missing rank=1 | exited w/0 code=1").World.FirstCause
	assert.Contains(t, late.GetText(), "; before that, ")
	assert.Equal(t, ", and ", fsm.GPUCauseSeparator)

	private := explain("invite ann user team=red lasting | upsert w shape=1 exec private=yes as=ann | obey | " +
		"exited w/0 signal=9 failure=full oom=yes").World.FirstCause.GetExit()
	assert.Regexp(t, `^out of memory`, private.GetFailure())
	assert.Equal(t, "muster: full", private.GetLastLines())
}

func TestReleasedSentences_OfStopsAtTimeLimits(t *testing.T) {
	for _, c := range []struct {
		lines, pattern string
		isAtLimit      bool
	}{
		{" | obey | at 2h | due all", `^[^:]*time limit`, true},
		{" requeue=1 | obey | at 2h | due all", `time limit`, true},
		{" requeue=1 | obey | restart w all resume=fresh", `fresh`, false},
		{" | obey | stop w reason=wrong+time+limit", `wrong time limit`, false},
	} {
		s := newDetailScene(t, fsm.MachineVersion, "upsert w shape=1 per=1 exec steps=yes time=1h"+c.lines)
		orders := s.State.Orders(s.ref("host:a"))
		require.Len(t, orders, 1, c.lines)
		assert.Regexp(t, c.pattern, orders[0].GetStopRank().Reason)
		assert.Equal(t, &c.isAtLimit, orders[0].GetStopRank().AtTimeLimit, c.lines)
	}
}
