package form

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// A form is a request that passes, changed in one thing; field "" means that it passes still.
type form[T proto.Message] struct {
	name    string
	change  func(T)
	field   string
	message string
}

func checkForms[T proto.Message](t *testing.T, good func() T, forms []form[T]) {
	t.Helper()
	require.NoError(t, Check(good()))
	for _, f := range forms {
		t.Run(f.name, func(t *testing.T) {
			q := good()
			f.change(q)
			err := Check(q)
			if f.field == "" {
				require.NoError(t, err)
				return
			}
			refusal := rpcstatus.Refusal(err)
			require.Equal(t, musterv1.Reason_REASON_INVALID, refusal.GetReason())
			require.Equal(t, f.field, refusal.GetField())
			require.Contains(t, refusal.GetMessage(), f.message)
			require.LessOrEqual(t, len(refusal.GetMessage()), 1024)
		})
	}
}

func goodMeta() *musterv1.RequestMeta { return &musterv1.RequestMeta{Id: make([]byte, randomID)} }

func goodProgram() *musterv1.UpsertWorldRequest {
	return &musterv1.UpsertWorldRequest{Meta: goodMeta(), Spec: &musterv1.WorldSpec{
		World: "w", ProcsPerHost: 8, Shape: &musterv1.Shape{Dims: []uint32{4, 8}},
		Exec: &musterv1.Exec{
			Program: "python3", Args: []string{"train.py", "", "--lr", "0.1"}, WorkingDirectory: "/srv/train",
			Variables: []*musterv1.Label{{Key: "A", Value: "1"}, {Key: "_b2", Value: ""}}, MasterPort: 29500, DevicesPerProc: 1,
		},
	}}
}

func variableOf(size int) []*musterv1.Label {
	return []*musterv1.Label{{Key: "V", Value: strings.Repeat("v", size-1)}}
}

func TestCheck_NegativeRestartRanks(t *testing.T) {
	q := goodProgram()
	q.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_FAILED}
	require.NoError(t, upsert(q))
	q.Spec.Restart.Ranks = -1
	require.ErrorContains(t, upsert(q), "no such choice")
}

func TestCheck_Exec(t *testing.T) {
	type exec = *musterv1.Exec
	var forms []form[*musterv1.UpsertWorldRequest]
	for _, c := range []struct {
		name    string
		change  func(exec)
		field   string
		message string
	}{
		{"only a program", func(e exec) { *e = musterv1.Exec{Program: "p"} }, "", ""},
		{"no program", func(e exec) { e.Program = "" }, "spec.exec.program", "is empty"},
		{"a program's longest name", func(e exec) { e.Program = strings.Repeat("p", 4096) }, "", ""},
		{"a program's name too long", func(e exec) { e.Program = strings.Repeat("p", 4097) }, "spec.exec.program", "at most 4096"},
		{"NUL in the program", func(e exec) { e.Program = "p\x00" }, "spec.exec.program", "NUL"},
		{"many arguments", func(e exec) { e.Args = make([]string, 32_000) }, "", ""},
		{"too many arguments", func(e exec) { e.Args = make([]string, 32<<10+1) }, "spec.exec.args", "at most 65536"},
		{"NUL in an argument", func(e exec) { e.Args[2] = "\x00" }, "spec.exec.args", "argument 3"},
		{"64 KiB", func(e exec) { e.Args, e.Variables = []string{strings.Repeat("a", 32<<10-2)}, variableOf(32<<10) }, "", ""},
		{"over 64 KiB", func(e exec) {
			e.Args, e.Variables = []string{strings.Repeat("a", 32<<10)}, variableOf(32<<10+1)
		}, "spec.exec.args", "at most 65536"},
		{"a name with a digit first", func(e exec) { e.Variables[0].Key = "1A" }, "spec.exec.variables", `"1A"`},
		{"a name with =", func(e exec) { e.Variables[0].Key = "A=" }, "spec.exec.variables", "letter or _"},
		{"no name", func(e exec) { e.Variables[0].Key = "" }, "spec.exec.variables", "letter or _"},
		{"a name with a newline", func(e exec) { e.Variables[0].Key = "A\n" }, "spec.exec.variables", "letter or _"},
		{"a name in other letters", func(e exec) { e.Variables[0].Key = "É" }, "spec.exec.variables", "letter or _"},
		{"a very long bad name", func(e exec) { e.Variables[0].Key = strings.Repeat("-", 4000) }, "spec.exec.variables", "letter or _"},
		{"a name twice", func(e exec) { e.Variables = append(e.Variables, &musterv1.Label{Key: "A"}) }, "spec.exec.variables", `"A" is given twice`},
		{"NUL in a variable", func(e exec) { e.Variables[1].Value = "\x00" }, "spec.exec.variables", "_b2 has a NUL"},
		{"agent's directory", func(e exec) { e.WorkingDirectory = "" }, "", ""},
		{"a relative directory", func(e exec) { e.WorkingDirectory = "srv" }, "spec.exec.working_directory", "absolute path"},
		{"NUL in the directory", func(e exec) { e.WorkingDirectory = "/\x00" }, "spec.exec.working_directory", "NUL"},
		{"a long directory", func(e exec) { e.WorkingDirectory = strings.Repeat("/", 4097) }, "spec.exec.working_directory", "at most 4096"},
		{"1,024 devices", func(e exec) { e.DevicesPerProc = 1024 }, "", ""},
		{"1,025 devices", func(e exec) { e.DevicesPerProc = 1025 }, "spec.exec.devices_per_proc", "at most 1024"},
		{"port 65535", func(e exec) { e.MasterPort = 65535 }, "", ""},
		{"port 65536", func(e exec) { e.MasterPort = 65536 }, "spec.exec.master_port", "at most 65535"},
		{"signal 64", func(e exec) { e.StopSignal = 64 }, "", ""},
		{"signal 65", func(e exec) { e.StopSignal = 65 }, "spec.exec.stop_signal", "at most 64"},
		{"signals to the group", func(e exec) { e.SignalTo = musterv1.Exec_SIGNAL_TO_GROUP }, "", ""},
		{"signals to 3", func(e exec) { e.SignalTo = 3 }, "spec.exec.signal_to", "no such receiver"},
		{"over 128 KiB in all", func(e exec) { e.Program = strings.Repeat("p", 128<<10) }, "request", "at most 131072"},
	} {
		forms = append(forms, form[*musterv1.UpsertWorldRequest]{c.name, func(q *musterv1.UpsertWorldRequest) { c.change(q.Spec.Exec) }, c.field, c.message})
	}
	forms = append(forms,
		form[*musterv1.UpsertWorldRequest]{"an open shape", func(q *musterv1.UpsertWorldRequest) {
			q.Spec.Shape, q.Spec.ProcsPerHost = &musterv1.Shape{Open: true}, 0
		}, "spec.shape", "a program needs dimensions"},
	)
	checkForms(t, goodProgram, forms)
}

// Variables are kept in one order, so that the same ones in another order are the same world.
func TestCheck_VariablesAreSorted(t *testing.T) {
	q := goodProgram()
	q.Spec.Exec.Variables = []*musterv1.Label{{Key: "b"}, {Key: "a"}, {Key: "B"}}
	require.NoError(t, Check(q))
	require.Equal(t, "B a b", fmt.Sprintf("%s %s %s", q.Spec.Exec.Variables[0].Key, q.Spec.Exec.Variables[1].Key, q.Spec.Exec.Variables[2].Key))
}

func TestCheck_Join(t *testing.T) {
	type q = *musterv1.JoinRequest
	worker := func() q {
		return &musterv1.JoinRequest{World: "w", Role: musterv1.Role_ROLE_WORKER, Key: "k", Nonce: make([]byte, randomID)}
	}
	checkForms(t, worker, []form[q]{
		{"no role", func(q q) { q.Role = 0 }, "", ""},
		{"with what a host offers", func(q q) { q.Host = &musterv1.HostSpec{Slots: 1} }, "host", "for hosts only"},
		{"no world", func(q q) { q.World = "" }, "world", "1 to 63 runes"},
		{"rank 2^24", func(q q) { q.Rank = 1 << 24 }, "rank", "below 16777216"},
		{"detached", func(q q) { q.Mode = musterv1.Mode_MODE_DETACHED }, "", ""},
		{"over 128 KiB in all", func(q q) { q.Machine = strings.Repeat("m", 128<<10) }, "request", "at most 131072"},
	})
	host := func() q {
		return &musterv1.JoinRequest{Role: musterv1.Role_ROLE_HOST, Key: "k", Machine: "m", Nonce: make([]byte, randomID), Host: &musterv1.HostSpec{Slots: 8}}
	}
	many := func(n int) (names []string) {
		for i := range n {
			names = append(names, fmt.Sprint(i))
		}
		return names
	}
	checkForms(t, host, []form[q]{
		{"again", func(q q) { q.Resumes = true }, "", ""},
		{"managed by the system", func(q q) { q.Mode = musterv1.Mode_MODE_MANAGED_BY_SYSTEM }, "", ""},
		{"managing the system", func(q q) { q.Mode = musterv1.Mode_MODE_MANAGING_SYSTEM }, "mode", "hosts are always managed"},
		{"detached", func(q q) { q.Mode = musterv1.Mode_MODE_DETACHED }, "mode", "hosts are always managed"},
		{"in a world", func(q q) { q.World = "w" }, "world", "belongs to no world"},
		{"with a rank", func(q q) { q.Rank = 3 }, "rank", "the cluster numbers hosts"},
		{"no name", func(q q) { q.Machine = "" }, "machine", "is empty"},
		{"no offer", func(q q) { q.Host = nil }, "host.slots", "1 to 4096"},
		{"no slots", func(q q) { q.Host.Slots = 0 }, "host.slots", "1 to 4096"},
		{"4,096 slots", func(q q) { q.Host.Slots = 4096 }, "", ""},
		{"4,097 slots", func(q q) { q.Host.Slots = 4097 }, "host.slots", "1 to 4096"},
		{"1,024 devices", func(q q) { q.Host.Devices = many(1024) }, "", ""},
		{"1,025 devices", func(q q) { q.Host.Devices = many(1025) }, "host.devices", "at most 1024"},
		{"a device twice", func(q q) { q.Host.Devices = []string{"0", "1", "0"} }, "host.devices", `"0" is`},
		{"a device without a name", func(q q) { q.Host.Devices = []string{"0", ""} }, "host.devices", `"" is`},
		{"a device with a comma", func(q q) { q.Host.Devices = []string{"0,1"} }, "host.devices", `"0,1" is`},
		{"reserved", func(q q) { q.Host.Worlds = []*musterv1.ReservedWorld{{World: "w", Generation: 2}} }, "", ""},
		{"reserved for no world", func(q q) { q.Host.Worlds = []*musterv1.ReservedWorld{{}} }, "host.worlds", "1 to 63 runes"},
		{"reserved for 65 worlds", func(q q) { q.Host.Worlds = make([]*musterv1.ReservedWorld, 65) }, "host.worlds", "at most 64"},
	})
}

func TestCheck_Hosts(t *testing.T) {
	type q = *musterv1.ScheduleHostRequest
	good := func() q {
		return &musterv1.ScheduleHostRequest{Meta: goodMeta(), Host: "a", State: musterv1.Scheduling_STATE_DRAINING, ProcTimeoutNs: int64(time.Minute)}
	}
	checkForms(t, good, []form[q]{
		{"open", func(q q) { q.State = 0 }, "", ""},
		{"an unknown state", func(q q) { q.State = 9 }, "state", "no such state"},
		{"no host", func(q q) { q.Host = "" }, "host", "is empty"},
		{"a very long name", func(q q) { q.Host = strings.Repeat("h", 257) }, "host", "at most 256"},
		{"a long reason", func(q q) { q.Reason = strings.Repeat("r", 1025) }, "reason", "at most 1024"},
		{"negative time", func(q q) { q.ProcTimeoutNs = -1 }, "proc_timeout_ns", "0 to a year"},
		{"no meta", func(q q) { q.Meta = nil }, "meta.id", "generate 16"},
	})
	checkForms(t, func() *musterv1.HostsRequest { return &musterv1.HostsRequest{Hosts: []string{"a"}} },
		[]form[*musterv1.HostsRequest]{
			{"all", func(q *musterv1.HostsRequest) { q.Hosts = nil }, "", ""},
			{"1,001 names", func(q *musterv1.HostsRequest) { q.Hosts = make([]string, 1001) }, "hosts", "at most 1000"},
		})
}

func TestCheck_Signal(t *testing.T) {
	type q = *musterv1.SignalRequest
	checkForms(t, func() q { return &musterv1.SignalRequest{World: "w", Signal: 64} }, []form[q]{
		{"no world", func(q q) { q.World = "" }, "world", "1 to 63 runes"},
		{"no signal", func(q q) { q.Signal = 0 }, "signal", "1 to 64"},
		{"signal 65", func(q q) { q.Signal = 65 }, "signal", "1 to 64"},
		{"a rank out of range", func(q q) { q.Rank = 1 << 24 }, "rank", "below 16777216"},
	})
}

func TestCheck_Restart(t *testing.T) {
	type q = *musterv1.RestartRequest
	ascending := func(n int) (ranks []uint32) {
		for i := range n {
			ranks = append(ranks, uint32(i))
		}
		return ranks
	}
	good := func() q {
		return &musterv1.RestartRequest{Meta: goodMeta(), World: "w", Ranks: []uint32{0, 3, 1<<24 - 1}}
	}
	checkForms(t, good, []form[q]{
		{"those that failed", func(q q) { q.Ranks = nil }, "", ""},
		{"all", func(q q) { q.Ranks, q.All = nil, true }, "", ""},
		{"all and some", func(q q) { q.All = true }, "ranks", "mutually exclusive"},
		{"10,000", func(q q) { q.Ranks = ascending(10000) }, "", ""},
		{"10,001", func(q q) { q.Ranks = ascending(10001) }, "ranks", "at most 10000"},
		{"descending", func(q q) { q.Ranks = []uint32{3, 2} }, "ranks", "2 after 3"},
		{"twice", func(q q) { q.Ranks = []uint32{3, 3} }, "ranks", "without duplicates"},
		{"rank 2^24", func(q q) { q.Ranks = []uint32{1 << 24} }, "ranks", "below 16777216"},
		{"no world", func(q q) { q.World = "" }, "world", "1 to 63 runes"},
		{"no meta", func(q q) { q.Meta = nil }, "meta.id", "generate 16"},
	})
}

func TestCheck_DeleteStartAndReads(t *testing.T) {
	checkForms(t, func() *musterv1.DeleteWorldRequest { return &musterv1.DeleteWorldRequest{Meta: goodMeta(), World: "w"} },
		[]form[*musterv1.DeleteWorldRequest]{
			{"no world", func(q *musterv1.DeleteWorldRequest) { q.World = "" }, "world", "1 to 63 runes"},
			{"no meta", func(q *musterv1.DeleteWorldRequest) { q.Meta = nil }, "meta.id", "generate 16"},
		})
	checkForms(t, func() *musterv1.StartRequest { return &musterv1.StartRequest{Meta: goodMeta(), ExecutionId: "e-1"} },
		[]form[*musterv1.StartRequest]{
			{"64 bytes", func(q *musterv1.StartRequest) { q.ExecutionId = strings.Repeat("e", 64) }, "", ""},
			{"65 bytes", func(q *musterv1.StartRequest) { q.ExecutionId = strings.Repeat("e", 65) }, "execution_id", "1 to 64"},
			{"none", func(q *musterv1.StartRequest) { q.ExecutionId = "" }, "execution_id", "1 to 64"},
			{"not printable", func(q *musterv1.StartRequest) { q.ExecutionId = "e\x1b" }, "execution_id", "printable"},
			{"no meta", func(q *musterv1.StartRequest) { q.Meta = nil }, "meta.id", "generate 16"},
		})
	checkForms(t, func() *musterv1.ViewStopRequest { return &musterv1.ViewStopRequest{Operation: 1, Skip: 1000} },
		[]form[*musterv1.ViewStopRequest]{
			{"no operation", func(q *musterv1.ViewStopRequest) { q.Operation = 0 }, "operation", "is 0"},
		})
	checkForms(t, func() *musterv1.ExplainRequest { return &musterv1.ExplainRequest{World: "w", Rank: 3, OneRank: true} },
		[]form[*musterv1.ExplainRequest]{
			{"rank 2^24", func(q *musterv1.ExplainRequest) { q.Rank = 1 << 24 }, "rank", "below 16777216"},
			{"no world", func(q *musterv1.ExplainRequest) { q.World = "" }, "world", "1 to 63 runes"},
		})
}

func TestView_RanksAndOrder(t *testing.T) {
	checkForms(t, func() *musterv1.ViewRequest {
		return &musterv1.ViewRequest{Worlds: []string{"w"}, Ranks: []uint32{1, 2}}
	},
		[]form[*musterv1.ViewRequest]{
			{"no world", func(q *musterv1.ViewRequest) { q.Worlds = nil }, "worlds", "exactly one"},
			{"descending", func(q *musterv1.ViewRequest) { q.Ranks[0] = 3 }, "ranks", "ascending"},
			{"too many", func(q *musterv1.ViewRequest) { q.Ranks = make([]uint32, 1001) }, "ranks", "at most 1000"},
			{"with procs", func(q *musterv1.ViewRequest) { q.Order = musterv1.ViewRequest_ORDER_NEWEST }, "order", "omit_procs"},
		})
}
