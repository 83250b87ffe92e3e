package process

import (
	"archive/zip"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

const (
	earlierStateFile   = "../../../../system/migrate/testdata/cluster.state"
	earlierDirectories = "../../../../raftnode/storage/testdata/5adcc2c.zip"

	conversionNote = "The file is of the earlier release v0.1.0 and was converted"
	endedNote      = "running programs cannot be taken over: train\n"
	endedReason    = "running programs of its agents cannot be taken over"
)

// requireEarlierDirectory runs every command that opens a data directory.
func requireEarlierDirectory(t *testing.T, node, dir string) {
	for _, args := range []string{
		"--node " + node, "--node " + node + " --check", "--node " + node + " --await-restore --log-store wal --insecure",
		"--node " + node + " --join 127.0.0.1:1", "recover", "recover --save -", "migrate-log --to wal", "migrate-log --to boltdb",
	} {
		code, _, errs := muster(t, "127.0.0.1:1", append(strings.Fields("server "+args), "--data-dir", dir))
		require.Equal(t, 1, code, args)
		require.Regexp(t, `has the data of the earlier release v0.1.0.*nothing was changed.*runbook: migrate.md`, errs, args)
	}
}

func TestEarlierRelease_DataDirectories(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	archive, err := zip.OpenReader(earlierDirectories)
	require.NoError(t, err)
	defer archive.Close()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, archive))
	requireEarlierDirectory(t, "n2", filepath.Join(dir, "three-wal"))

	_, _, errs := muster(t, "127.0.0.1:1", []string{"server", "--check", "--insecure", "--data-dir", filepath.Join(dir, "used-boltdb")})
	require.Regexp(t, `(?m)^muster: warning: .* began empty on top of the data of the earlier release`, errs)
}

func TestEarlierRelease_StateFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	require.Regexp(t, `(?s)^`+conversionNote+`.*intact: 5 worlds with 3 procs`, c.succeeds("state", "verify", earlierStateFile))
	require.Regexp(t, `(?s)^`+conversionNote+`.*grid +1 +Live +2`, c.succeeds("state", "inspect", earlierStateFile))
	require.Regexp(t, `(?s)`+endedNote+`.*added +world +grid`, c.succeeds("state", "restore", earlierStateFile, "--plan"))
	code, out, errs := c.Muster("state", "inspect", earlierStateFile, "-o", "json")
	require.Zero(t, code, errs)
	require.True(t, json.Valid([]byte(out)), out)
	require.Contains(t, errs, conversionNote)

	file, err := os.ReadFile(earlierStateFile)
	require.NoError(t, err)
	restored := func() {
		require.Contains(t, c.succeeds("world", "get", "train"), endedReason)
		require.Contains(t, c.succeeds("explain", "train"), endedReason)
		c.succeeds("world", "delete", "train")
	}
	code, shown := c.onTerminal("yes", "state", "restore", earlierStateFile)
	require.Zero(t, code, shown)
	restored()

	piped := exec.Command(Binary(t), "state", "restore", "-", "--yes", "--adopt", "--servers", c.Addresses())
	piped.Stdin = bytes.NewReader(file)
	printed, err := piped.CombinedOutput()
	require.NoError(t, err, "%s", printed)
	require.Contains(t, string(printed), endedNote)
	restored()

	_, err = c.client.Cluster().RestoreState(t.Context(), bytes.NewReader(file[:len(file)/2]), true)
	require.ErrorContains(t, err, "cut off")
	answer, err := c.client.Cluster().RestoreState(t.Context(), bytes.NewReader(file), true)
	require.NoError(t, err)
	require.EqualValues(t, 5, answer.GetWorlds())
	restored()
}

// earlierCluster is three servers of the earlier release.
type earlierCluster struct {
	*Cluster
	binary string
}

// run runs a verb of the earlier binary that must succeed.
func (c earlierCluster) run(args ...string) []byte {
	c.t.Helper()
	var errs bytes.Buffer
	cmd := exec.Command(c.binary, append([]string{"--servers", c.Addresses(), "--timeout", patience.String()}, args...)...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(c.t, err, "%v: %s", args, &errs)
	return out
}

// join lets a proc join as the earlier SDK does. It never reports.
func (c earlierCluster) join(world string, rank uint64, mode musterv1.Mode) {
	var b []byte
	text := func(field protowire.Number, value string) {
		b = protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), value)
	}
	number := func(field protowire.Number, value uint64) {
		b = protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), value)
	}
	text(1, world)
	number(3, rank)
	text(5, "key")
	text(6, "laptop")
	text(7, "tcp:127.0.0.1:9001")
	text(8, "\x0a\x04zone\x12\x01z") // a label
	number(9, uint64(mode))
	text(10, rand.Text()[:16])
	number(12, c.view(c.run).Number)
	request := &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(b)
	conn, err := grpc.NewClient(c.Servers[0].Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(c.t, err)
	defer conn.Close()
	require.NoError(c.t, conn.Invoke(c.t.Context(), "/muster.v1.MemberService/Join", request, &emptypb.Empty{}))
}

// view returns all worlds as either binary prints them. The keys of JSON have not changed.
func (c *Cluster) view(run func(...string) []byte) *musterv1.ViewResponse {
	view := &musterv1.ViewResponse{}
	require.NoError(c.t, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(run("view", "--ended", "-o", "json"), view))
	return view
}

// fill creates worlds of every kind and status. The ranks of train note their starts in dir.
func (c earlierCluster) fill(dir string) {
	do := func(line string, program ...string) { c.run(append(strings.Fields(line), program...)...) }
	do("cluster set lease=1h delivery-timeout=1h start-timeout=2h retention=48h brake-minimum=70 world-events=200")
	do("world create grid --shape 1,2 --label team=red --eviction never --address tcp:127.0.0.1:9000 --on-failure stop")
	do("world label grid run=7")
	do("world create lobby --open")
	do("world create sick --procs 1 --lease 5s --report-interval 1s --eviction never")
	for _, world := range []string{"half --procs 2", "closing --procs 1", "gone --procs 1"} {
		do("world create " + world)
	}
	c.join("grid", 1, musterv1.Mode_MODE_MANAGED_BY_SYSTEM)
	for _, world := range []string{"grid", "sick", "half", "closing", "early"} {
		c.join(world, 0, musterv1.Mode_MODE_MANAGED_BY_SYSTEM)
	}
	c.join("book", 0, musterv1.Mode_MODE_DETACHED)
	do("world stop closing --proc-timeout 1h --reason later")
	do("world stop gone --reason tidy --wait")
	do("world create gone --procs 3 --replace")
	do("world create queued --procs 1 -- true")
	do("world create done --procs 1 -- true")
	do("world create broken --procs 1 -- sh -c", "echo boom; exit 3")
	do("world create train --procs 2 --label job=train --cwd / --env DIR="+dir+" -- sh -c",
		`echo x >> $DIR/$RANK.begun; echo "output of $RANK"; until [ -e $DIR/end ]; do sleep 0.2; done`)
	do("world wait train --for live")
	do("world wait done --for completed")
	do("world wait broken --for ended")
	c.Eventually("an expiry", func() bool { return bytes.Contains(c.run("world", "get", "sick"), []byte("Unhealthy")) })
	c.Eventually("the starts", func() bool { return lines(dir, "begun") == [4]int{1, 1} })
}

// TestUpgrade_From5adcc2c follows runbooks/migrate.md.
func TestUpgrade_From5adcc2c(t *testing.T) {
	need.RealTime(t)
	binary := os.Getenv("MUSTER_EARLIER_BINARY")
	if binary == "" {
		t.Skip("make test-migration: it builds the binary of the earlier release")
	}
	c := New(t)
	old := earlierCluster{c, binary}
	present := c.Servers[0].Flags
	startAll := func(binary string, flags func(i int) []string) {
		for i, s := range c.Servers {
			s.binary, s.Flags = binary, flags(i)
			s.Start()
		}
	}
	startOld := func() {
		startAll(binary, func(i int) []string {
			storage := [][]string{nil, {"--log-store", "wal"}, {"--snapshot-bytes", "2000"}}
			return slices.Concat(present[:2], []string{"--election-timeout", "1s"}, storage[i]) // the first flag is --peers
		})
	}
	for _, s := range c.Servers {
		s.Kill()
		s.Wipe()
	}
	startOld()
	dir, stateDir := t.TempDir(), t.TempDir()
	agent := startBinary(t, binary, "earlier-agent", append(strings.Fields("host --world train --world done --world broken --world unborn "+
		"--stay --machine node-a --label rack=r1"), "--servers", c.Addresses(), "--state-dir", stateDir)...)
	old.fill(dir)

	// The new binary leaves the directories to the earlier one, while it runs and afterwards.
	for _, s := range c.Servers {
		requireEarlierDirectory(t, s.Name, s.Dir)
		s.Kill()
		requireEarlierDirectory(t, s.Name, s.Dir)
	}
	startOld()
	before, settings := c.view(old.run), old.run("cluster", "settings")
	history := old.run("world", "history", "broken")
	file := filepath.Join(t.TempDir(), "earlier.state")
	old.run("state", "save", file)
	require.Contains(t, c.succeeds("state", "verify", file), endedNote)
	agent.Stop()
	for _, s := range c.Servers {
		require.Zero(t, s.Stop())
		require.NoError(t, os.Rename(s.Dir, s.Dir+".earlier"))
	}

	startAll(Binary(t), func(int) []string { return append(slices.Clone(present), "--await-restore") })
	c.WaitReady()
	code, shown := c.onTerminal("yes", "state", "restore", file)
	require.Zero(t, code, shown)
	require.Regexp(t, `(?s)cannot be taken over: train.*added +ended world +train.*Restore\? Type yes`, shown)
	_, differences, _ := c.Muster("state", "diff", file)
	require.Regexp(t, `DETAIL\nchanged +world +queued +hold or begin time differs\n$`, differences)
	c.succeeds("release", "--restored")
	c.RequireConverged()
	requireSameWorlds(t, before, c.view(func(args ...string) []byte { return []byte(c.succeeds(args...)) }))
	requireLines(t, c.succeeds("cluster", "settings"), string(settings))
	requireLines(t, c.succeeds("world", "history", "broken"), string(history))
	require.Contains(t, c.succeeds("explain", "train"), endedReason)
	require.Regexp(t, `node-a +lost .*rack=r1`, c.succeeds("hosts"))

	// A new agent with a login of its own takes the name and the state directory of the earlier one.
	invitation := filepath.Join(t.TempDir(), "invitation")
	require.NoError(t, os.WriteFile(invitation, []byte(c.succeeds("access", "add", "pool", "--role", "host")), 0o600))
	Start(t, "agent", "host", "--servers", c.Addresses(), "--machine", "node-a", "--slots=4", "--state-dir", stateDir, "--login", invitation)
	c.wait(t, 0, "queued", "completed")
	require.Equal(t, [4]int{1, 1}, lines(dir, "begun"), "train has started by itself")
	touch(t, dir, "end")
	c.succeeds("world", "run-again", "train")
	c.wait(t, 0, "train", "completed")
	require.Equal(t, [4]int{2, 2}, lines(dir, "begun"))
	logs, _ := filepath.Glob(filepath.Join(stateDir, "logs", "train", "*", "1.log"))
	require.Len(t, logs, 2, "the earlier output stays")
	c.RequireConverged()
}

// requireLines requires each line of an earlier output in a later one, however it is aligned.
func requireLines(t *testing.T, later, earlier string) {
	squeeze := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	for line := range strings.Lines(earlier) {
		require.Contains(t, squeeze(later), squeeze(line))
	}
}

func requireSameWorlds(t *testing.T, before, after *musterv1.ViewResponse) {
	statuses := map[string]musterv1.Status{ // those that change
		"train": musterv1.Status_STATUS_STOPPED, "queued": musterv1.Status_STATUS_PENDING, "half": musterv1.Status_STATUS_STARTING,
		"lobby": musterv1.Status_STATUS_STARTING, "gone": musterv1.Status_STATUS_STARTING,
	}
	require.Equal(t, before.ExecutionId, after.ExecutionId)
	require.Len(t, after.Worlds, len(before.Worlds))
	seen := map[musterv1.Status]bool{}
	for _, was := range before.Worlds {
		seen[was.Condition.Status] = true
		i := slices.IndexFunc(after.Worlds, func(w *musterv1.WorldView) bool { return w.Generation == was.Generation })
		require.NotEqual(t, -1, i, was.World)
		now := after.Worlds[i]
		if status := statuses[was.World]; status != 0 && was.Condition.Status != musterv1.Status_STATUS_STOPPED {
			require.Equal(t, status, now.Condition.Status, was.World)
			was.Condition = now.Condition
		}
		if was.World == "broken" { // the earlier release could not say how a world has failed
			was.Failure = musterv1.Failure_FAILURE_EXIT
		}
		was.Procs = slices.DeleteFunc(was.Procs, func(p *musterv1.ProcView) bool { return p.Proc.Role == musterv1.Role_ROLE_HOST })
		for _, w := range []*musterv1.WorldView{was, now} {
			w.Condition.SinceNs, w.Attempt, w.Next, w.LostNs = 0, 0, nil, 0 // a restore moves the cluster clock
			if w.FirstCause != nil {
				w.FirstCause.AtNs = 0
			}
			for _, p := range w.Procs {
				p.ReportAgeNs, p.ReportUnixMs = 0, 0
			}
			if w.World == "train" {
				w.Procs, w.Joined, w.Healthy = nil, 0, 0
			}
		}
		require.True(t, proto.Equal(was, now), "%v\nwas %v", now, was)
	}
	require.Len(t, seen, 7, "the earlier release has seven statuses")
}
