package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	"muster/cmd/testing/need"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/mux"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// fake is a server that records requests and returns examples.
type fake struct {
	musterv1grpc.UnimplementedSystemServiceServer
	musterv1grpc.UnimplementedClusterServiceServer
	musterv1grpc.UnimplementedAccessServiceServer
	upserted *musterv1.UpsertWorldRequest
	viewed   atomic.Pointer[musterv1.ViewRequest] // atomic, since an abandoned call may run concurrently with the next
	restored []byte
	adopted  bool

	restarted *musterv1.RestartRequest
	scheduled *musterv1.ScheduleHostRequest
	drains    atomic.Int32 // reads of hosts during a drain
	// ended is the status of the world for clients that wait for it; 0 means that it has not ended.
	ended musterv1.Status
	// hasJobs and lacksLeader are for its fakeJobs.
	hasJobs, lacksLeader bool
}

func (f *fake) UpsertWorld(_ context.Context, req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
	f.upserted = req
	if req.GetSpec().GetWorld() == "taken" {
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "world taken exists and its shape is 2, not 3")
	}
	return &musterv1.UpsertWorldResponse{Generation: 4, Changed: true, Number: 9}, nil
}

func (f *fake) View(_ context.Context, req *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	f.viewed.Store(req)
	if f.ended != 0 && req.GetOmitProcs() {
		return endedView(f.ended), nil
	}
	view := exampleView()
	if len(req.GetWorlds()) == 1 && req.GetWorlds()[0] != "train" {
		view.Worlds = nil
	}
	for _, w := range view.Worlds {
		w.Procs = slices.DeleteFunc(w.Procs, func(p *musterv1.ProcView) bool {
			return len(req.GetRanks()) > 0 && !slices.Contains(req.GetRanks(), p.GetProc().GetRank())
		})
	}
	return view, nil
}

func (f *fake) Stop(ctx context.Context, req *musterv1.StopRequest) (*musterv1.StopResponse, error) {
	if req.GetReason() == "hang" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	answer := &musterv1.StopResponse{Operation: 12, Number: 13}
	for _, world := range req.GetWorlds() {
		result := &musterv1.WorldStop{World: world, Result: musterv1.WorldStop_RESULT_STOPPING, Operation: 12}
		if world == "nowhere" {
			result = &musterv1.WorldStop{World: world, Result: musterv1.WorldStop_RESULT_UNKNOWN}
		}
		answer.Worlds = append(answer.Worlds, result)
	}
	return answer, nil
}

func (f *fake) Restart(_ context.Context, req *musterv1.RestartRequest) (*musterv1.RestartResponse, error) {
	f.restarted = req
	return &musterv1.RestartResponse{Ranks: uint32(len(req.GetRanks()))}, nil
}

func (f *fake) Signal(_ context.Context, req *musterv1.SignalRequest) (*musterv1.SignalResponse, error) {
	if req.GetWorld() == "half" {
		return &musterv1.SignalResponse{Running: 4, Delivered: 2, Missed: []uint32{2, 3}}, nil
	}
	return &musterv1.SignalResponse{Running: 4, Delivered: 4}, nil
}

func (f *fake) Dump(context.Context, *musterv1.DumpRequest) (*musterv1.DumpResponse, error) {
	return &musterv1.DumpResponse{}, nil
}

func (f *fake) Stats(context.Context, *musterv1.StatsRequest) (*musterv1.StatsResponse, error) {
	return &musterv1.StatsResponse{}, nil
}

func (f *fake) DeleteWorld(context.Context, *musterv1.DeleteWorldRequest) (*musterv1.DeleteWorldResponse, error) {
	return &musterv1.DeleteWorldResponse{Generations: 2}, nil
}

func (f *fake) Hosts(_ context.Context, req *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	answer := exampleHosts()
	answer.Hosts = slices.DeleteFunc(answer.Hosts, func(h *musterv1.HostView) bool {
		return len(req.GetHosts()) > 0 && !slices.Contains(req.GetHosts(), h.GetName())
	})
	if f.scheduled.GetState() == musterv1.Scheduling_STATE_DRAINING && f.drains.Add(1) > 2 {
		answer.Hosts[0].Places, answer.Hosts[0].UsedSlots = nil, 0
	}
	return answer, nil
}

func (f *fake) Defer(context.Context, *musterv1.DeferRequest) (*musterv1.DeferResponse, error) {
	return &musterv1.DeferResponse{}, nil
}

func (f *fake) ScheduleHost(_ context.Context, req *musterv1.ScheduleHostRequest) (*musterv1.ScheduleHostResponse, error) {
	f.scheduled = req
	answer := &musterv1.ScheduleHostResponse{Scheduling: &musterv1.Scheduling{State: req.GetState(), Reason: req.GetReason()}}
	if req.GetState() == musterv1.Scheduling_STATE_DRAINING {
		answer.Operation, answer.Worlds = 12, []string{"eval", "train"}
	}
	return answer, nil
}

func (f *fake) Start(_ context.Context, req *musterv1.StartRequest) (*musterv1.StartResponse, error) {
	return &musterv1.StartResponse{ExecutionId: req.GetExecutionId()}, nil
}

func (f *fake) ViewStop(_ context.Context, req *musterv1.ViewStopRequest) (*musterv1.ViewStopResponse, error) {
	stop := exampleStop()
	stop.Targets[3].Outcome = "stopped"
	return stop, nil
}

func (f *fake) Explain(_ context.Context, req *musterv1.ExplainRequest) (*musterv1.ExplainResponse, error) {
	if req.GetWorld() != "train" {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_FOUND, "there is no job %s", req.GetWorld())
	}
	return exampleFailure(), nil
}

func (f *fake) Status(context.Context, *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	status := exampleStatus()
	status.State.Settings = fsm.DefaultSettings()
	return status, nil
}

func (f *fake) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	return &musterv1.FindLeaderResponse{MachineVersion: fsm.MachineVersion}, nil
}

func (f *fake) WhoAmI(context.Context, *musterv1.WhoAmIRequest) (*musterv1.WhoAmIResponse, error) {
	return &musterv1.WhoAmIResponse{}, nil
}

func (f *fake) SaveState(_ *musterv1.SaveStateRequest, stream grpc.ServerStreamingServer[musterv1.SaveStateResponse]) error {
	return stream.Send(&musterv1.SaveStateResponse{Data: []byte("MUSTER01 and so on")})
}

func (f *fake) RestoreState(stream grpc.ClientStreamingServer[musterv1.RestoreStateRequest, musterv1.RestoreStateResponse]) error {
	f.restored = nil
	for {
		piece, err := stream.Recv()
		if err != nil {
			return stream.SendAndClose(&musterv1.RestoreStateResponse{Number: 1000, Worlds: 2, Procs: 7})
		}
		f.adopted = f.adopted || piece.GetAdopt()
		f.restored = append(f.restored, piece.GetData()...)
	}
}

func (f *fake) History(_ context.Context, req *musterv1.HistoryRequest) (*musterv1.HistoryResponse, error) {
	return &musterv1.HistoryResponse{Generations: []*musterv1.HistoryResponse_Generation{{World: exampleView().GetWorlds()[1]}}}, nil
}

func (f *fake) Watch(_ *musterv1.WatchRequest, stream grpc.ServerStreamingServer[musterv1.WatchResponse]) error {
	err := stream.Send(&musterv1.WatchResponse{Number: 100, Events: []*musterv1.Event{{Number: 100, World: "train"}}})
	<-stream.Context().Done()
	return err
}

func (f *fake) Set(context.Context, *musterv1.SetRequest) (*musterv1.SetResponse, error) {
	return &musterv1.SetResponse{Settings: fsm.DefaultSettings()}, nil
}

func (f *fake) ReleaseAlarm(context.Context, *musterv1.ReleaseAlarmRequest) (*musterv1.ReleaseAlarmResponse, error) {
	return &musterv1.ReleaseAlarmResponse{Brake: &musterv1.Brake{State: musterv1.Brake_STATE_RELEASED, Silent: 6, Agents: 9}}, nil
}

func (f *fake) RejoinNode(_ context.Context, req *musterv1.RejoinNodeRequest) (*musterv1.RejoinNodeResponse, error) {
	return &musterv1.RejoinNodeResponse{RemovedServerId: req.GetNode() + "-00000001", ServerId: req.GetNode() + "-00000002"}, nil
}

func (f *fake) TransferLeader(_ context.Context, req *musterv1.TransferLeaderRequest) (*musterv1.TransferLeaderResponse, error) {
	return &musterv1.TransferLeaderResponse{From: "n1", To: req.GetNode()}, nil
}

// serve runs the fake on loopback until the test ends.
func (f *fake) serve(t *testing.T) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	keys := tlsconf.FileKeyring(tlsconf.UserSecretPath())
	require.NoError(t, keys.Reload())
	port := mux.New(listener, tlsconf.Server{Keys: keys, Node: "n1"}, func(string) {})
	server := grpc.NewServer()
	musterv1grpc.RegisterSystemServiceServer(server, f)
	musterv1grpc.RegisterClusterServiceServer(server, f)
	musterv1grpc.RegisterAccessServiceServer(server, f)
	musterv1grpc.RegisterJobServiceServer(server, fakeJobs{hasJobs: f.hasJobs, lacksLeader: f.lacksLeader})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(port.GRPC()) })
	t.Cleanup(func() {
		server.Stop()
		serving.Wait()
		_ = port.Close()
	})
	return listener.Addr().String()
}

// muster runs a command line. If that names servers but no --timeout, it waits for them longer than
// by default, so that a slow machine cannot fail it.
func muster(t *testing.T, args ...string) (code int, out, errs string) {
	has := func(flag string) bool {
		return slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, flag) })
	}
	namesServers := has("--servers") || os.Getenv("MUSTER_SERVERS") != ""
	if namesServers && !has("--timeout") {
		args = slices.Concat([]string{"--timeout=" + need.Patience.String()}, args)
	}
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), args, strings.NewReader("a file from standard input"), &stdout, &stderr)
	return code, stdout.String(), stderr.String()
}

// requireTimeout requires a timeout whose message has a text. It doubles --timeout while that is
// too short for the reason to arrive.
func requireTimeout(t *testing.T, text string, args ...string) {
	t.Helper()
	var code int
	var errs string
	for timeout := shortTimeout; timeout < need.Patience && !strings.Contains(errs, text); timeout *= 2 {
		code, _, errs = muster(t, append(args, "--timeout", timeout.String())...)
		require.Contains(t, []int{base.ExitTimeout, base.ExitNoAnswer}, code, errs)
	}
	require.Contains(t, errs, text)
	require.Equal(t, base.ExitTimeout, code)
}

func TestExitCode(t *testing.T) {
	require.Equal(t, base.ExitDone, base.ExitCode(nil))
	require.Equal(t, base.ExitFailed, base.ExitCode(errors.New("odd")))
	require.Equal(t, base.ExitFailed, base.ExitCode(context.Canceled))
	require.Equal(t, base.ExitUsage, base.ExitCode(fmt.Errorf("world: %w", parse.Usagef("bad id"))))
	require.Equal(t, base.ExitTimeout, base.ExitCode(fmt.Errorf("stop: %w", context.DeadlineExceeded)))
	require.Equal(t, base.ExitNoAnswer, base.ExitCode(errors.Join(context.DeadlineExceeded, client.ErrNoAnswer)))
}

// A usage error names the wrong argument and needs no server.
func TestRun_UsageErrors(t *testing.T) {
	for line, told := range map[string]string{
		"frobnicate":                                        "unknown command \"frobnicate\"",
		"world frobnicate":                                  "unknown command \"frobnicate\"",
		"status --frobnicate":                               "unknown flag: --frobnicate",
		"status extra":                                      "unknown command \"extra\"",
		"status -o yaml":                                    "--output \"yaml\": give table or json",
		"status --timeout 0s":                               "--timeout 0s",
		"status --servers local/host":                       "--servers \"local/host\": give host:port",
		"status --servers ,":                                "--servers is empty",
		"world get":                                         "give one world (got 0 arguments)",
		"world get 9lives":                                  "9lives",
		"world create a":                                    "give exactly one of --procs, --shape and --open",
		"world create a --procs 2 --open":                   "give exactly one of",
		"world create a --procs 0":                          "--procs must be at least 1",
		"world create a --shape 2,x":                        "--shape \"2,x\"",
		"world create a --shape 2,0":                        "--shape \"2,0\"",
		"world create a --procs 2 --procs-per-host 0":       "--procs-per-host must be at least 1",
		"world create a --open --procs-per-host 2":          "--procs-per-host cannot be used with --open",
		"world create a --procs 2 --label x":                "--label \"x\": give key=value",
		"world create a --procs 2 --label x=1 --label x=2":  "--label: \"x\" is given twice",
		"world create a --procs 2 --lease soon":             "give a duration above 0, such as 3s",
		"world create a --procs 2 --lease never":            "give a duration above 0, such as 3s",
		"world create a --procs 2 --on-failure cry":         "give stop or keep",
		"world create a b --procs 2":                        "a program goes after --",
		"bench joins --callers 0":                           "give at least 1",
		"bench reports --duration 0s":                       "a duration such as 10s",
		"bench failover --mode nothing":                     "give one of kill, pause",
		"world create a --procs 2 --":                       "give a program after --",
		"world create a --procs 2 --env A=1":                "--env needs a program: give it after --",
		"world create a --procs 2 --cwd /x":                 "--cwd needs a program",
		"world create a --procs 2 --ready join":             "--ready needs a program",
		"world create a --procs 2 --devices 1":              "--devices needs a program",
		"world create a --procs 2 --master-port 1":          "--master-port needs a program",
		"world create a --procs 2 --master-port 65536 -- p": "\"65536\" for \"--master-port\"",
		"world create a --procs 2 --env A -- p":             "--env \"A\": give NAME=value",
		"world create a --procs 2 --env 1A=1 -- p":          "--env: name \"1A\"",
		"world create a --procs 2 --env A=1 --env A=1 -- p": "--env: \"A\" is given twice",
		"world create a --procs 2 --cwd x -- p":             "--cwd \"x\"",
		"world create a --procs 2 --ready soon -- p":        "--ready \"soon\": give start or join",
		"world create a --open -- p":                        "--open cannot be used with a program",
		"world create -- p":                                 "give one world",
		"world wait a":                                      "--for \"\": give live, completed or ended",
		"world wait a --for ever":                           "--for \"ever\"",
		"world wait a/b --for live":                         "a/b",
		"world signal a NOTHING":                            "\"NOTHING\": give the name of a signal",
		"world create a --procs 2 --finish-within 0s -- p":  "--finish-within 0s: give a duration above 0",
		"world delete":                                      "give one world",
		"world delete in/valid":                             "in/valid",
		"world restart":                                     "give one world",
		"world restart a --ranks 1 --all":                   "--ranks and --all exclude each other",
		"world restart a --ranks 1,x":                       "--ranks \"1,x\"",
		"world restart a --ranks 7-5":                       "--ranks \"7-5\"",
		"world restart a --ranks 16777216":                  "at most 16777215",
		"world restart a --ranks 0-10000":                   "more than 10000 ranks",
		"world stop a --grace -1s":                          "--grace -1s",
		"stop":                                              "'muster cancel JOB'",
		"stop train":                                        "'muster cancel JOB'",
		"stop --all train":                                  "'muster cancel JOB'",
		"start train":                                       "unknown command \"train\"",
		"explain":                                           "give one job, or JOB/RANK",
		"explain a/x":                                       "a/x",
		"world stop":                                        "give at least one world",
		"world stop ok in/valid":                            "in/valid",
		"cordon":                                            "give one host",
		"drain a --grace -1s":                               "--grace -1s",
		"uncordon a --reason x":                             "unknown flag: --reason",
		"host --stay":                                       "--stay is for a host with --world",
		"host --slots 4097":                                 "--slots 4097: give at most 4096",
		"host --label x":                                    "--label \"x\": give key=value",
		"host --world a --world a":                          "--world a is given twice",
		"ps a/b":                                            "a/b",
		"ps a/16777216":                                     "16777216",
		"state save":                                        "give one file, or -",
	} {
		t.Run(line, func(t *testing.T) {
			code, out, errs := muster(t, strings.Fields(line)...)
			require.Equal(t, base.ExitUsage, code, errs)
			require.Empty(t, out)
			require.Contains(t, errs, told)
			require.Contains(t, errs, "--help'.")
		})
	}
}

func TestRun_NoServerAnswers(t *testing.T) {
	need.RealTime(t)
	code, out, errs := muster(t, "status", "--servers", "127.0.0.1:1", "--timeout", "300ms")
	require.Equal(t, base.ExitNoAnswer, code)
	require.Empty(t, out)
	require.Contains(t, errs, "no server answered")
	require.Contains(t, errs, "server 127.0.0.1:1: cannot connect: dial tcp 127.0.0.1:1: connect: connection refused")
	require.Contains(t, errs, "MUSTER_SERVERS")
}

func TestRun_Commands(t *testing.T) {
	f := &fake{}
	servers := "--servers=" + f.serve(t)
	file := filepath.Join(t.TempDir(), "muster.state")

	code, out, _ := muster(t, servers, "world", "create", "train", "--shape", "2,3", "--label", "b=2", "--label", "a=1", "--eviction", "never", "--lease", "3s")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "World train is created (generation 4).\n", out)
	require.Equal(t, []uint32{2, 3}, f.upserted.GetSpec().GetShape().GetDims())
	require.Zero(t, f.upserted.GetSpec().GetProcsPerHost())
	require.Equal(t, int64(-1), f.upserted.GetSpec().GetTimeouts().GetEvictionNs())
	require.Equal(t, int64(3e9), f.upserted.GetSpec().GetTimeouts().GetLeaseNs())
	require.Equal(t, "a", f.upserted.GetLabels()[0].GetKey())

	code, _, errs := muster(t, servers, "world", "create", "taken", "--procs", "3")
	require.Equal(t, base.ExitFailed, code)
	require.Equal(t, "muster: create or change world: world taken exists and its shape is 2, not 3\n", errs)
	require.Nil(t, f.upserted.GetSpec().GetTimeouts())

	code, _, errs = muster(t, servers, "world", "get", "nowhere")
	require.Equal(t, base.ExitFailed, code)
	require.Contains(t, errs, "there is no job nowhere")

	code, out, errs = muster(t, servers, "world", "stop", "train", "nowhere")
	require.Equal(t, base.ExitFailed, code)
	require.Equal(t, "JOB      RESULT    OPERATION\ntrain    Stopping  12\nnowhere  Unknown   -\n", out)
	require.Contains(t, errs, "there is no job nowhere")

	requireTimeout(t, "may have been applied", servers, "world", "stop", "train", "--reason", "hang")

	code, out, errs = muster(t, servers, "world", "signal", "half", "USR1")
	require.Equal(t, base.ExitFailed, code)
	require.Equal(t, "Sent SIGUSR1 to 2 of 4 running ranks.\n", out)
	require.Contains(t, errs, "not sent to ranks 2-3: their hosts did not answer")

	code, out, _ = muster(t, servers, "ps", "train/1", "-o", "json")
	require.Equal(t, base.ExitDone, code)
	require.Contains(t, out, `"incarnation": "101"`)
	require.NotContains(t, out, `"incarnation": "100"`)
	code, _, errs = muster(t, servers, "ps", "train/4")
	require.Equal(t, base.ExitFailed, code)
	require.Contains(t, errs, "train[4] has not joined")

	code, _, _ = muster(t, servers, "view", "--world", "train", "--label", "team=vision", "--ended", "--stale")
	require.Equal(t, base.ExitDone, code)
	require.True(t, f.viewed.Load().GetStale() && f.viewed.Load().GetIncludeEnded())
	require.Equal(t, "vision", f.viewed.Load().GetWorldLabels()[0].GetValue())

	code, out, _ = muster(t, servers, "state", "save", file)
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Saved 18 bytes to "+file+".\n", out)
	left, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err)
	require.Len(t, left, 1, "something was left beside the file")
	code, out, _ = muster(t, servers, "state", "save", "-")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "MUSTER01 and so on", out)

	code, out, _ = muster(t, servers, "state", "restore", file, "--adopt", "--yes")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Restored 2 worlds with 7 procs.\n", out)
	require.True(t, f.adopted)
	require.Equal(t, "MUSTER01 and so on", string(f.restored))
	code, _, _ = muster(t, servers, "state", "restore", "-", "--yes")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "a file from standard input", string(f.restored))
	code, _, errs = muster(t, servers, "state", "restore", file+".not", "--yes")
	require.Equal(t, base.ExitFailed, code)
	require.Contains(t, errs, "no such file")

	code, out, errs = muster(t, servers, "hosts", "node-b", "node-x", "node-y")
	require.Equal(t, base.ExitFailed, code)
	require.Empty(t, out)
	require.Equal(t, "muster: there is no host node-x, node-y; 'muster hosts' lists all\n", errs)
	code, out, _ = muster(t, servers, "cordon", "node-a", "--reason", "new disk")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Host node-a is cordoned.\n", out)
	require.Equal(t, "new disk", f.scheduled.GetReason())
	code, out, _ = muster(t, servers, "uncordon", "node-a")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Host node-a is open.\n", out)
	code, out, _ = muster(t, servers, "drain", "node-a", "--no-wait")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Host node-a is draining. Stopping: eval, train.\n", out)
	code, out, _ = muster(t, servers, "drain", "node-a", "--grace", "5m")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Host node-a is drained. Stopped: eval. Moved: train.\n", out, "the view has train as live")
	require.Equal(t, int64(5*time.Minute), f.scheduled.GetProcTimeoutNs())

	code, out, _ = muster(t, servers, "cluster", "rejoin", "n2")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Node n2 is a voter with server id n2-00000002, which replaces n2-00000001.\n", out)

	for node, says := range map[string]string{"n1": "Node n1 is already the leader.\n", "n2": "Leadership moved from node n1 to node n2.\n"} {
		code, out, _ = muster(t, servers, "cluster", "transfer-leader", node)
		require.Equal(t, base.ExitDone, code)
		require.Equal(t, says, out)
	}
	code, out, _ = muster(t, servers, "cluster", "transfer-leader")
	require.Equal(t, base.ExitDone, code)
	require.Equal(t, "Node n1 has resigned; 'muster status' shows the new leader.\n", out)

	code, out, _ = muster(t, "version")
	require.Equal(t, base.ExitDone, code)
	require.Regexp(t, `^muster v\d+\.\d+\.\d+\S* \(go1\.`, out)
}

// The examples of all help texts are valid. Those of commands that start processes, change access,
// members or this machine, or need a real state are only parsed.
func TestExamples_AreValid(t *testing.T) {
	need.RealTime(t)
	f := &fake{ended: musterv1.Status_STATUS_COMPLETED, hasJobs: true}
	address := f.serve(t)
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("muster.state", []byte("MUSTER01"), 0o600))
	require.NoError(t, os.WriteFile("train.sif", []byte("image"), 0o600))
	for _, example := range examples(newRoot(&base.Globals{})) {
		example, _, _ = strings.Cut(strings.Replace(example, " >> ", " > ", 1), " > ")
		example, _, _ = strings.Cut(example, " | grep ")
		args := splitQuoted(example)
		args = args[slices.Index(args, "muster")+1:] // a launcher such as srun may come first
		end := slices.Index(args, "--")              // the rest belongs to a program
		if end < 0 {
			end = len(args)
		}
		if slices.Contains(slurm.Commands, args[0]) { // these parse their options themselves, also before they print the help
			code, _, errs := muster(t, slices.Insert(args, 1, "--help")...)
			require.Equal(t, base.ExitDone, code, "%s: %s", example, errs)
			continue
		}
		const onlyParsed = "bench dev server host run submit shell logs exec job address mpirun keep health access login logout whoami ui secret " +
			"batch-node debug setup"
		if slices.Contains(strings.Fields(onlyParsed), args[0]) ||
			args[0] == "cluster" && slices.Contains([]string{"log", "secure", "remove", "replace", "upgrade-check"}, args[1]) ||
			slices.Contains(args, "--mine") || args[0] == "state" && args[1] != "save" && !slices.Contains(args, "--yes") {
			cmd, rest, err := newRoot(&base.Globals{}).Find(args)
			require.NoError(t, err)
			require.NoError(t, cmd.ParseFlags(rest), example)
			if !cmd.DisableFlagParsing {
				rest = cmd.Flags().Args()
			}
			require.NoError(t, cmd.ValidateArgs(rest), example)
			continue
		}
		if args[0] == "watch" || slices.Contains(args, "--watch") {
			args = slices.Insert(args, end, "--timeout", "3s") // would run until Ctrl-C
		}
		if args[0] == "ssh-server" { // it takes over the descriptors of its process
			server := exec.CommandContext(t.Context(), "muster", args...)
			out, _ := server.CombinedOutput()
			require.Equal(t, 1, server.ProcessState.ExitCode(), example)
			require.Contains(t, string(out), "handshake failed", "no client is on its input")
			continue
		}
		code, _, errs := muster(t, slices.Insert(args, end, "--servers", address)...)
		// This server has no living job, and no exec.
		refusals := map[string]string{"forward": "has ended", "hold": "has ended", "release": "has ended", "ssh-proxy": "not implemented"}
		if refusal := refusals[args[0]]; refusal != "" && !slices.Contains(args, "--restored") {
			require.Equal(t, 1, code, example)
			require.Contains(t, errs, refusal, example)
			continue
		}
		require.Equal(t, base.ExitDone, code, "%s: %s", example, errs)
	}
}
