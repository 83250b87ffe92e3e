package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	_ "muster/proto/muster/v1/musterv1grpc" // registers the services
)

// secured starts a secured cluster with an operator for each team, who has its name.
func secured(settings *musterv1.Settings, teams ...string) (*fsmtest.Machine, map[string]*musterv1.Caller) {
	m, start := fsmtest.NewMachine(), fsmtest.TermStart(settings)
	start.Fingerprints = []string{"aaaa"}
	m.StartTerm(start)
	callers := map[string]*musterv1.Caller{}
	for _, team := range teams {
		m.Apply(commandOf(root, &musterv1.InviteRequest{
			Meta: &musterv1.RequestMeta{Id: []byte(team)}, Name: team, TokenHash: hashOf(team),
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: team},
		}))
		callers[team] = m.State.Identify(hashOf(team))
	}
	return m, callers
}

// allRequests returns an empty request of each method and of each command.
func allRequests(t *testing.T) (ofMethods, ofCommands []proto.Message) {
	empty := func(d protoreflect.MessageDescriptor) proto.Message {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
		require.NoError(t, err)
		return kind.New().Interface()
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("muster.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			for methods, j := f.Services().Get(i).Methods(), 0; j < methods.Len(); j++ {
				ofMethods = append(ofMethods, empty(methods.Get(j).Input()))
			}
		}
		return true
	})
	for fields, i := (&musterv1.Command{}).ProtoReflect().Descriptor().Oneofs().Get(0).Fields(), 0; i < fields.Len(); i++ {
		ofCommands = append(ofCommands, empty(fields.Get(i).Message()))
	}
	require.Greater(t, len(ofMethods), 30)
	return ofMethods, ofCommands
}

// leadersOwn are the commands that have no caller.
var leadersOwn = strings.Fields(`TermStart Tick Expire Due Undeliverable BrakeChange NodeStart ReportBatch RestoreAbort Notified Reseal
	Place PlaceGang Preempt Postpone Grow GPUFindings CollectiveFinding`)

func nameOf(m proto.Message) string { return string(proto.MessageName(m).Name()) }

func TestAuthorize_HasARowForEverything(t *testing.T) {
	m, _ := secured(nil)
	for _, q := range slices.Concat(allRequests(t)) {
		_, refusal := m.State.Authorize(root, q)
		require.Equal(t, slices.Contains(leadersOwn, nameOf(q)), strings.HasPrefix(refusal.GetMessage(), "no caller may"), nameOf(q))
	}
}

func TestAuthorize_NobodyMayNothing(t *testing.T) {
	m, _ := secured(nil, "red")
	ofMethods, ofCommands := allRequests(t)
	for _, caller := range []*musterv1.Caller{
		nil, {Name: "root"}, {Kind: 99}, {Kind: musterv1.Caller_KIND_IDENTITY}, {Kind: musterv1.Caller_KIND_IDENTITY, Name: "red"},
		{Kind: musterv1.Caller_KIND_INVITATION, Name: "red"}, {Kind: musterv1.Caller_KIND_PASS},
	} {
		for _, q := range ofMethods {
			rights, refusal := m.State.Authorize(caller, q)
			require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, refusal.GetReason(), "%v: %s", caller, nameOf(q))
			require.Zero(t, rights)
		}
		for _, q := range ofCommands {
			if !slices.Contains(leadersOwn, nameOf(q)) {
				require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, m.Apply(commandOf(caller, q))[0].GetRefusal().GetReason(), "%v: %s", caller, nameOf(q))
			}
		}
	}
}

// TestAuthorize_MethodsOfEachRole lists all methods that a role may call at all.
func TestAuthorize_MethodsOfEachRole(t *testing.T) {
	const reads = "FindLeader Status WhoAmI View Ranks ViewStop Watch History Explain WorldSupervision Logs Dump Stats Jobs Tasks RoleAddress ListJobs FindJob "
	m, _ := secured(nil)
	ofMethods, _ := allRequests(t)
	for role, want := range map[musterv1.Grant_Role]string{
		musterv1.Grant_ROLE_READER: reads + "Hosts OpenBrowser Queue Usage Teams",
		musterv1.Grant_ROLE_HOST:   reads + "Hosts Session ServeExec DownloadArchive",
		musterv1.Grant_ROLE_PROC:   reads + "Session Join Leave",
		musterv1.Grant_ROLE_USER: reads + "Hosts OpenBrowser Queue Usage Teams Session Leave " +
			"FindArchive UploadArchive DownloadArchive UpsertWorld Stop Restart Signal DeleteWorld SubmitJob ChangeJob SetTimeLimit SetPriority Defer Exec Attend ForecastJob",
		musterv1.Grant_ROLE_OPERATOR: reads + "Hosts Session Join Leave UpsertWorld Stop Restart Signal DeleteWorld ScheduleHost " +
			"FindArchive UploadArchive DownloadArchive ServeExec " +
			"Invite List Revoke OpenBrowser Queue Usage Teams SubmitJob ChangeJob SetTimeLimit SetPriority Defer Exec Attend ForecastJob",
	} {
		name := fsm.RoleName(role)
		m.Apply(commandOf(root, &musterv1.InviteRequest{
			Meta: &musterv1.RequestMeta{Id: []byte(name)}, Name: name, TokenHash: hashOf(name), Grant: &musterv1.Grant{Role: role, Team: "red"},
		}))
		var allowed []string
		for _, q := range ofMethods {
			if _, refusal := m.State.Authorize(m.State.Identify(hashOf(name)), q); refusal == nil {
				allowed = append(allowed, strings.TrimSuffix(nameOf(q), "Request"))
			}
		}
		require.ElementsMatch(t, strings.Fields(want), allowed, name)
	}
}

func TestShare_NobodyFillsATable(t *testing.T) {
	meta := func(name string) *musterv1.RequestMeta { return &musterv1.RequestMeta{Id: []byte(name)} }
	join := func(name string) proto.Message {
		return &musterv1.JoinRequest{World: name, Key: "k", Nonce: []byte(name), Issued: 1 << 60}
	}
	for name, c := range map[string]struct {
		members       uint32
		request       func(name string) proto.Message
		first, second int // that the teams get, one after the other
	}{
		"members": {64, join, 32, 16},
		"hosted ranks": {64, func(name string) proto.Message {
			return &musterv1.UpsertWorldRequest{Meta: meta(name), Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{8}}, Exec: &musterv1.Exec{Program: "p"}}}
		}, 4, 2},
		"requests": {64, func(name string) proto.Message { return &musterv1.StopRequest{Meta: meta(name)} }, 511, 255},
		"worlds":   {1 << 20, join, 1 << 14, 0},
	} {
		t.Run(name, func(t *testing.T) {
			settings := fsm.DefaultSettings()
			settings.SharedMembers, settings.RequestTableSize = c.members, 1024
			m, callers := secured(settings, "red", "blue")
			gets := func(caller *musterv1.Caller, most int) (n int) {
				for ; n < most; n++ {
					if r := m.Apply(commandOf(caller, c.request(fmt.Sprint(caller.Name, n))))[0].GetRefusal(); r != nil {
						require.Equal(t, musterv1.Reason_REASON_FULL, r.Reason, r.Message)
						break
					}
				}
				return n
			}
			require.Equal(t, c.first, gets(callers["red"], c.first+1))
			require.Equal(t, max(c.second, 1), gets(callers["blue"], c.second+1))
			require.Equal(t, 100, gets(root, 100))
		})
	}
	t.Run("requests of members", func(t *testing.T) {
		settings := fsm.DefaultSettings()
		settings.RequestTableSize = 1024
		m, callers := secured(settings, "red", "blue")
		m.Apply(commandOf(callers["red"], &musterv1.InviteRequest{Meta: meta("p"), Name: "p", TokenHash: hashOf("p"), Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_PROC}}))
		for i := range 1024 {
			m.Apply(commandOf(m.State.Identify(hashOf("p")), &musterv1.JoinRequest{World: "w", Key: "k", Nonce: fmt.Append(nil, i)}))
		}
		require.NotNil(t, m.Apply(commandOf(callers["red"], &musterv1.StopRequest{Meta: meta("stop"), Worlds: []string{"w"}}))[0].GetStop())
	})
	t.Run("ended worlds", func(t *testing.T) {
		settings := fsm.DefaultSettings()
		settings.EndedWorlds = 4
		m, callers := secured(settings, "red", "blue")
		for i, team := range append([]string{"red"}, slices.Repeat([]string{"blue"}, 10)...) {
			name := fmt.Sprint(team, i)
			m.Apply(commandOf(callers[team], &musterv1.UpsertWorldRequest{Meta: meta(name), Spec: &musterv1.WorldSpec{World: name}}),
				commandOf(callers[team], &musterv1.StopRequest{Meta: meta("stop " + name), Worlds: []string{name}}))
		}
		require.EqualValues(t, 4, m.State.Status().EndedWorlds)
		require.NotNil(t, m.State.History(fsm.AllRights(), "red0"))
	})
}
