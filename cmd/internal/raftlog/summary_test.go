package raftlog

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

func commandFields() (fields []protoreflect.FieldDescriptor) {
	all := (&musterv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("body").Fields()
	for i := range all.Len() {
		fields = append(fields, all.Get(i))
	}
	return fields
}

func TestSummary_EachCommandHasOne(t *testing.T) {
	for _, field := range commandFields() {
		c := &musterv1.Command{}
		c.ProtoReflect().Mutable(field)
		_, ok := subject(c)
		assert.True(t, ok, "the command %s has no summary: add a case to subject in summary.go", field.Name())
	}
	_, ok := subject(&musterv1.Command{})
	require.False(t, ok, "this test would not notice a missing case")
}

// plant sets every field of a message. Each text has the name of its field, in square brackets.
// variant selects the field of each oneof, the value of each enum, and that of all flags. The field
// at the position omit stays empty, since a summary may show another field in its place.
func plant(m protoreflect.Message, variant, omit, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		oneof := f.ContainingOneof()
		isOtherChoice := oneof != nil && oneof.Fields().Get(variant%oneof.Fields().Len()) != f
		if isOtherChoice || i == omit {
			continue
		}
		marker := "[" + strings.TrimPrefix(string(f.FullName()), "muster.v1.") + "]"
		var value protoreflect.Value
		switch {
		case f.Message() != nil && depth == 0:
			continue
		case f.Message() != nil && f.IsList():
			plant(m.Mutable(f).List().AppendMutable().Message(), variant, omit, depth-1)
			continue
		case f.Message() != nil:
			plant(m.Mutable(f).Message(), variant, omit, depth-1)
			continue
		case f.Kind() == protoreflect.StringKind:
			value = protoreflect.ValueOfString(marker)
		case f.Kind() == protoreflect.BytesKind:
			value = protoreflect.ValueOfBytes([]byte(marker))
		case f.Kind() == protoreflect.BoolKind:
			value = protoreflect.ValueOfBool(variant%2 == 1)
		case f.Enum() != nil:
			value = protoreflect.ValueOfEnum(f.Enum().Values().Get(variant % f.Enum().Values().Len()).Number())
		default:
			continue
		}
		if f.IsList() {
			m.Mutable(f).List().Append(value)
		} else {
			m.Set(f, value)
		}
	}
}

// TestSummary_ShowsOnlyAllowedFields plants a secret in every text of every command.
func TestSummary_ShowsOnlyAllowedFields(t *testing.T) {
	const variants, positions, depth = 6, 20, 6
	shown := map[string]bool{}
	for _, field := range commandFields() {
		for i := range variants * positions {
			variant, omit := i%variants, i/variants
			c := &musterv1.Command{Caller: &musterv1.Caller{}}
			plant(c.ProtoReflect().Mutable(field).Message(), variant, omit, depth)
			plant(c.Caller.ProtoReflect(), variant, omit, depth)
			s := summarize(c)
			for _, marker := range regexp.MustCompile(`\[(\w+\.[\w.]+)\]`).FindAllStringSubmatch(s.Caller+s.Kind+s.Subject, -1) {
				shown[marker[1]] = true
			}
		}
	}
	require.ElementsMatch(t, strings.Fields(`Caller.name Caller.address ProcRef.world RankRuns.world JoinRequest.world JoinRequest.machine
		WorldSpec.world StopRequest.worlds RestartRequest.world DeleteWorldRequest.world SetTimeLimitRequest.world
		SetPriorityRequest.name DeferRequest.name JobSpec.job ChangeJobRequest.job ExecRecord.world Reseal.world
		TermStart.node TermStart.server_id NodeRecord.name SettingChange.name SetTeamRequest.team ScheduleHostRequest.host
		SetGroupRuleRequest.group VouchRequest.unix_user
		ScheduleHostRequest.hosts InviteRequest.name TakeRequest.machine RevokeRequest.name`), slices.Collect(maps.Keys(shown)),
		"add a field here only if it is a name, which cannot contain a secret")
}

func TestSummary_NamesStayText(t *testing.T) {
	for given, want := range map[string]string{
		"träin-1":                        "träin-1",
		"a\x1b[2J\nb":                    "(hidden)",
		"a\u202eb\u009b":                 "(hidden)",
		"API_KEY=abc":                    "(hidden)",
		"train.py --key abc":             "(hidden)",
		"mt1-" + strings.Repeat("a", 20): "(hidden)",
		"ann+gpu@example.org":            "ann+gpu@example.org",
		"[::1]:7000":                     "[::1]:7000",
		"https://hooks.example/T0/KEY":   "(hidden)",
		"mt1-" + strings.Repeat("a", 72): "(hidden)",
		"muster-secret-1-abc":            "(hidden)",
	} {
		s := summarize(&musterv1.Command{
			Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: given},
			Body:   &musterv1.Command_Revoke{Revoke: &musterv1.RevokeRequest{Name: given}},
		})
		assert.Equal(t, want, s.Subject)
		assert.Equal(t, want, s.Caller)
	}
	require.Len(t, name(strings.Repeat("x", 5000)), fsm.MaxName)
}

func TestSummary_NamesHostsAndTheirState(t *testing.T) {
	for want, q := range map[string]*musterv1.ScheduleHostRequest{
		"a; b: cordoned": {Hosts: []string{"a", "b"}, State: musterv1.Scheduling_STATE_CORDONED},
		"a: open":        {Host: "a"},
	} {
		assert.Equal(t, want, summarize(&musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: q}}).Subject)
	}
}

func TestSummary_OnlyNewsMakeAReport(t *testing.T) {
	rank := func(n uint32) *musterv1.ProcRef { return &musterv1.ProcRef{World: "w", Rank: n} }
	batch := &musterv1.ReportBatch{
		Groups:  []*musterv1.ReportGroup{{Ranks: &musterv1.RankRuns{World: "w", Runs: id.AppendRuns(nil, []uint32{0, 1, 2})}}},
		Reports: []*musterv1.ProcReport{{Proc: rank(3)}},
	}
	command := &musterv1.Command{Body: &musterv1.Command_Report{Report: batch}}
	s := summarize(command)
	require.Equal(t, "heartbeat w[0-2]; w[3]", s.Kind+" "+s.Subject)
	require.True(t, isRoutine(s))

	batch.Reports = append(batch.Reports,
		&musterv1.ProcReport{Proc: rank(4), Health: musterv1.Health_HEALTH_FAILED},
		&musterv1.ProcReport{Proc: rank(5), FailedActors: []*musterv1.FailedActor{{}}})
	s = summarize(command)
	require.Equal(t, "report w[4] failed; w[5] actors: 1 failed, 0 recovered", s.Kind+" "+s.Subject)
	require.False(t, isRoutine(s))
}

func TestSummary_CountsWhatItDoesNotList(t *testing.T) {
	stop := &musterv1.StopRequest{}
	for i := range 1000 {
		stop.Worlds = append(stop.Worlds, fmt.Sprint("w", i))
	}
	s := summarize(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: stop}})
	require.Equal(t, "w0; w1; w2; w3; w4; w5; w6; w7; and 992 more", s.Subject)
}
