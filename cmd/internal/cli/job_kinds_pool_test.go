package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// kindsPool is the cluster of TestCommands_TakeEachKindOfJob: one server and one host, in this
// process. The host starts no programs. An open cluster saves each command a handshake, but only a
// secured one stores the script of sbatch.
type kindsPool struct {
	server  string
	secret  string // the path of its file; without it, commands get --insecure
	cluster *client.Cluster
	roles   string // the path of a job file
}

// rolesOfKinds is the file that ROLES stands for.
const rolesOfKinds = "roles: {a: {command: [sleep], requeue: true}, b: {command: [sleep], requeue: true}}"

func newKindsPool(t *testing.T, isSecured bool) *kindsPool {
	var secret string
	var keys *tlsconf.Keyring
	if isSecured {
		secret = filepath.Join(t.TempDir(), "secret")
		require.NoError(t, tlsconf.WritePrivate(secret, tlsconf.NewSecret().Text()))
		var err error
		keys, _, err = tlsconf.FindKeyring(secret) // as the commands do, for which a variable comes first
		require.NoError(t, err)
		require.NoError(t, keys.Reload())
	}
	local, err := node.StartLocal(1, 0, "", node.Config{Logger: hclog.NewNullLogger(), Keys: keys})
	require.NoError(t, err)
	t.Cleanup(local.Close)
	cl, err := client.New(client.Config{Servers: local.Addresses, Keys: keys, Insecure: !isSecured})
	require.NoError(t, err)
	t.Cleanup(func() { _ = cl.Close() })

	p := &kindsPool{server: local.Addresses[0], cluster: cl.Cluster(), secret: secret, roles: filepath.Join(t.TempDir(), "roles.yaml")}
	require.NoError(t, os.WriteFile(p.roles, []byte(rolesOfKinds), 0o600))
	p.must(t, "cluster set lease=10s")
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	offer := &musterv1.HostSpec{Slots: 1000, MilliCpus: 1000e3, Features: strings.Fields("environment exec gpus image notices script ssh steps")}
	_, err = cl.Join(ctx, client.MemberConfig{Machine: "a", Key: "key", Address: "tcp:127.0.0.1", Host: idleHost{}, Offer: offer})
	require.NoError(t, err)
	p.must(t, "submit --export NONE --name done -- sleep")
	p.must(t, "cancel done --wait")
	return p
}

func (p *kindsPool) args(line string) []string {
	access := "--insecure"
	if p.secret != "" {
		access = "--secret-file=" + p.secret
	}
	return append([]string{access, "--servers", p.server, "--timeout", need.Patience.String()}, strings.Fields(line)...)
}

func (p *kindsPool) must(t *testing.T, line string) string {
	t.Helper()
	code, out, errs := muster(t, p.args(line)...)
	require.Zero(t, code, "%s: %s", line, errs)
	return strings.TrimSpace(out)
}

// awaitLive waits until all worlds of a job that have been created are Live.
func (p *kindsPool) awaitLive(t *testing.T, job string) {
	t.Helper()
	require.Eventually(t, func() bool {
		view, _ := p.cluster.View(t.Context(), &musterv1.ViewRequest{NameContains: job, OmitProcs: true})
		for _, world := range view.GetWorlds() {
			if world.GetCondition().GetStatus() != musterv1.Status_STATUS_LIVE {
				return false
			}
		}
		return len(view.GetWorlds()) > 0
	}, need.Patience, time.Millisecond, "job %s", job)
}

// end cancels a job, unless it has ended, and waits for its end.
func (p *kindsPool) end(t *testing.T, job string) {
	t.Helper()
	find := func() *musterv1.FindJobResponse {
		found, err := p.cluster.FindJob(t.Context(), &musterv1.FindJobRequest{Name: job})
		require.NoError(t, err)
		return found
	}
	_, err := p.cluster.CancelJob(t.Context(), find(), nil)
	require.NoError(t, err)
	for deadline := time.Now().Add(need.Patience); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if _, ended := client.FoundOutcome(find()); ended {
			return
		}
	}
	t.Fatalf("job %s has not ended", job)
}

// idleHost has ranks that start at once, and end when they are asked to. Their output, their stacks
// and the commands beside them name their world.
type idleHost struct{}

func (idleHost) Accept(r *client.Rank) error {
	if r.Order.MasterPort == 0 {
		r.Order.MasterPort = 29500
	}
	return nil
}

func (idleHost) Spawn(r *client.Rank)                    { r.Started() }
func (idleHost) Resume(*client.Rank) bool                { return false }
func (idleHost) Forget(*client.Rank)                     {}
func (idleHost) SignalRank(*client.Rank, syscall.Signal) {}
func (idleHost) WorldEnded(*musterv1.WorldEnded)         {}

func (idleHost) StopRank(r *client.Rank, _ time.Duration, _ string) {
	r.Exited(&musterv1.Exit{Code: 143})
}

func (idleHost) Query(_ context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	if q.Dump {
		process := &musterv1.RankDump_Process{Stack: "stack of " + q.Run.World}
		return &musterv1.HostOutput{Dump: &musterv1.RankDump{Processes: []*musterv1.RankDump_Process{process}}}, nil
	}
	if q.Series != nil {
		steps := &musterv1.Series_Values{Means: []float32{7}}
		return &musterv1.HostOutput{Series: &musterv1.Series{Kinds: []*musterv1.Series_Values{steps}}}, nil
	}
	text := []byte("output of " + q.Run.World + "\n")
	rest := text[min(int(q.Offset), len(text)):]
	return &musterv1.HostOutput{Excerpt: &musterv1.Excerpt{Offset: q.Offset, Data: rest, Size: int64(len(text))}}, nil
}

// Exec exits with 7. That also ends `muster forward`, which then names the world.
func (idleHost) Exec(_ context.Context, c *client.Command) *musterv1.ExecExit {
	fmt.Fprintln(c.Stderr(), "beside", c.Rank.Order.Proc.World)
	return &musterv1.ExecExit{Code: 7}
}
