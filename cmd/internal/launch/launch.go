package launch

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/node"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// DefaultEviction is how long the ranks of `muster run` wait for a machine that is silent.
const DefaultEviction = 30 * time.Second

// Config describes one node's part of a job.
type Config struct {
	// Spec is the world, with its program and ProcsPerHost. All nodes give the same one.
	Spec *musterv1.WorldSpec
	// Replace reuses the name of an ended world.
	Replace bool
	// Slurm has the names of the nodes, if Slurm has started the job.
	Slurm slurm.Job

	// Heads are the nodes that serve the job's own cluster, as NAME or NAME:PORT.
	Heads []string
	// Access has the credential for the heads, or else the servers of a permanent cluster and its
	// credential. Without heads and servers, the job gets a cluster inside this process.
	Access client.Config
	// Timeout limits each request.
	Timeout time.Duration
	// Version and Logger are those of a server in this process.
	Version string
	Logger  hclog.Logger

	// Agent returns the settings of this node's agent. Its address depends on the route to servers.
	Agent func(servers []string) (agent.Config, error)
	// Output shows what the ranks write.
	Output *terminal.Output
	// Log gets messages for the user, such as what the job waits for.
	Log io.Writer
}

// Run runs this node's ranks of a job, and returns nil if the job has completed. The errors in
// errors.go tell how else it has ended. The end of ctx stops the job on all nodes.
func Run(ctx context.Context, cfg Config) error {
	offer := &musterv1.HostSpec{Devices: hardware.Devices()}
	offer.MilliCpus, offer.MemoryBytes = hardware.Capacity()
	j := newJob(cfg)
	if lack := checkCapacity(cfg.Spec, offer, len(cfg.Slurm.Nodes) > 0); lack != nil {
		if !j.single {
			j.withdraw(ctx, cfg, lack) // Stop the job, so that the other nodes do not wait for this one.
		}
		return fmt.Errorf("this machine has %w", lack)
	}
	return j.start(ctx, cfg)
}

// start finds or makes the job's cluster, and takes part in the job.
func (j *job) start(ctx context.Context, cfg Config) error {
	switch {
	case len(cfg.Heads) > 0:
		return j.runWithHeads(ctx, cfg)
	case len(cfg.Access.Servers) == 0:
		return j.runAlone(ctx, cfg)
	}
	return j.host(ctx, cfg)
}

// runAlone runs a job of one node with a server on loopback.
func (j *job) runAlone(ctx context.Context, cfg Config) error {
	keys := tlsconf.NewKeyring(tlsconf.NewSecret()) // no other process needs it
	const nodes, anyPort, inMemory = 1, 0, ""
	server := node.Config{Keys: keys, PostKeys: postKeys(cfg), Version: cfg.Version, Logger: cfg.Logger}
	local, err := node.StartLocal(nodes, anyPort, inMemory, server)
	if err != nil {
		return err
	}
	defer local.Close()
	defer awaitPosted(local.Nodes[0], cfg.Log) // Deliver the last events of --notify first.
	cfg.Access = client.Config{Keys: keys, Servers: local.Addresses}
	return j.host(ctx, cfg)
}

// runWithHeads runs a job with a cluster that its nodes share.
func (j *job) runWithHeads(ctx context.Context, cfg Config) error {
	shared, err := newJobCluster(cfg.Spec.GetWorld(), j.hosts(), cfg.Heads)
	if err != nil {
		return err
	}
	shared.access = cfg.Access
	defer func() {
		awaitPosted(shared.own, cfg.Log)
		shared.close()
	}()
	if err := shared.start(ctx, cfg); err != nil {
		return err
	}
	cfg.Access.Servers = shared.addresses()
	j.maxSilence = cmp.Or(time.Duration(cfg.Spec.GetTimeouts().GetEvictionNs()), DefaultEviction)
	if j.maxSilence > 0 && j.spec.Restart == nil && j.spec.ReplaceAfterNs == nil {
		j.spec.ReplaceAfterNs = new(int64(j.maxSilence)) // a node that is cut off gives up after that time
	}
	j.silent = make(chan struct{})
	j.leave = func() { shared.confirm(j) } // The heads serve until every node has confirmed the end.
	return j.host(ctx, cfg)
}

func newJob(cfg Config) *job {
	j := &job{
		spec: proto.CloneOf(cfg.Spec), replace: cfg.Replace, timeout: cfg.Timeout,
		output: cfg.Output, log: cfg.Log, nodes: cfg.Slurm.Nodes, leave: func() {},
	}
	j.spec.Exec = abridged(withoutLogin(j.spec.Exec)) // The registry login stays on this node.
	j.single = j.hosts() == 1
	return j
}

// host connects to the cluster, and runs the job with an agent that serves only its world.
func (j *job) host(ctx context.Context, cfg Config) error {
	agentCfg, err := cfg.Agent(cfg.Access.Servers)
	if err != nil {
		return err
	}
	agentCfg.State = statedir.None()
	agentCfg.Output = cfg.Output
	agentCfg.AnyName = true // A number is appended if the name is taken.
	agentCfg.Offer = &musterv1.HostSpec{Slots: cfg.Spec.GetProcsPerHost(), Devices: hardware.Devices()}
	agentCfg.Exec = cfg.Spec.GetExec()
	agentCfg.Insecure = cfg.Access.Insecure
	if index := slices.Index(cfg.Slurm.Nodes, cfg.Slurm.Node); index >= 0 && !j.single {
		// Programs that know Slurm look for rank 0 on its first node.
		agentCfg.Labels = map[string]string{fsm.OrderLabel: strconv.Itoa(index)}
	}
	agentCfg.Client, err = client.New(cfg.Access)
	if err != nil {
		return err
	}
	defer agentCfg.Client.Close()
	defer j.leave()
	j.cluster = agentCfg.Client.Cluster()
	j.machine = agentCfg.Name
	return j.run(ctx, agentCfg)
}

// DefaultWorld returns the name for a job without --world. It is a hash of --head, so that all
// nodes agree on it, or else random.
func DefaultWorld(heads string) string {
	if heads != "" {
		return "run-" + shortHash(heads)
	}
	return "run-" + randomHex()
}

// abridged returns the program as the world stores it. If its arguments and variables are too long
// or not UTF-8, a count and a hash replace them. Each node has them on its own command line.
func abridged(exec *musterv1.Exec) *musterv1.Exec {
	const maxBytes = 16 << 10
	text := strings.Join(exec.GetArgs(), "\x00")
	for _, v := range exec.GetVariables() {
		text += "\x00" + v.GetKey() + "=" + v.GetValue()
	}
	if len(text) <= maxBytes && utf8.ValidString(text) {
		return exec
	}
	short := proto.CloneOf(exec)
	short.Variables = nil
	short.Args = []string{fmt.Sprintf("(%d arguments, %s)", len(exec.GetArgs()), shortHash(text))}
	return short
}

func randomHex() string {
	random := make([]byte, 4)
	_, _ = rand.Read(random) // never fails
	return hex.EncodeToString(random)
}
