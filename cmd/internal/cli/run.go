package cli

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/agent"
	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

type runFlags struct {
	agentFlags
	tag, noTag bool
	quietRanks string
	tty        bool
	perNode    uint32
	nodes      uint32
	heads      string
	slurm      slurmJob
	world      string
	replace    bool
	onFailure  string
	notify     string
	start      worldTimeout
	eviction   worldTimeout
	program    programFlags
	restart    restartFlags
}

func newRun(c *cli) *cobra.Command {
	f := &runFlags{eviction: worldTimeout{allowNever: true}}
	cmd := &cobra.Command{
		Use:   "run [-n N] [--nnodes M --head NODES] -- PROGRAM ARGS…",
		Short: "Run a program as N ranks and wait for them",
		Long: `Run a program as N ranks and wait for them. Each output line is prefixed with its rank. Rank 0 reads
the standard input; if that is a terminal, only with --tty.

To use several machines, run the same command on each, with --nnodes and --head. The head nodes
serve the cluster of the job while it runs. With three of them, the job survives the loss of one.
Under srun, neither flag is needed. With --servers, the job uses a permanent cluster; outside of
Slurm it then needs --nnodes and --world. The ranks start once all machines have joined.
Without --servers, all machines need your secret: a shared home directory has it, or else set
MUSTER_SECRET to the output of 'muster secret new'.

The exit code is 0 if every rank succeeded, else that of the first rank that failed, or 93 if a
machine was lost: then the same job may succeed on other machines. Ctrl-C, SIGTERM,
SIGQUIT and a closed terminal stop all ranks on all machines; pressing Ctrl-C twice kills those
of this machine. SIGUSR1, SIGUSR2 and SIGHUP are passed on to the ranks.`,
		Example: `  muster run -n 8 -- ./train.sh
  muster run -n 8 --restart all --max-restarts 10 -- python3 train.py
  muster run --nnodes 4 -n 8 --head node1,node2,node3 -- python3 train.py`,
		Args:    cobra.MinimumNArgs(1),
		PreRunE: needsLinux,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 0 {
				return usagef("give the program after --, such as: muster run -n 2 -- ./train.sh")
			}
			ownCluster := !cmd.Flags().Changed("servers") && os.Getenv("MUSTER_SERVERS") == ""
			if err := f.findNodes(cmd, ownCluster); err != nil {
				return err
			}
			spec, err := f.spec(cmd, args, ownCluster)
			if err != nil {
				return err
			}
			return f.run(cmd.Context(), c, ownCluster, spec, cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.Uint32VarP(&f.perNode, "procs", "n", 1, "number of ranks on each machine")
	flags.Uint32Var(&f.nodes, "nnodes", 1, "number of machines that run this command; under srun, by default all that do")
	flags.StringVar(&f.heads, "head", "", "machines that serve the job's cluster, as NAME or NAME:PORT: the first three, or the first of fewer (default: the nodes of the Slurm job)")
	flags.StringVar(&f.world, "world", "", "name of the job, the same on all machines and not used before (default: from the id of the Slurm job, else random)")
	flags.BoolVar(&f.replace, "replace", false, "reuse the name of an ended world; give it on all machines")
	flags.StringVar(&f.onFailure, "on-failure", "stop", "action on the other ranks when one fails: stop or keep")
	flags.StringVar(&f.notify, "notify", "", notifyUsage)
	flags.Var(&f.start, "start-timeout", "time limit for all machines to join (default: the cluster's setting)")
	flags.Var(&f.eviction, "eviction", "time after the lease that a silent machine may return before all ranks are stopped, or never (default 30s)")
	flags.StringVar(&f.logDir, "log-dir", "", "directory to keep the ranks' output in, as RANK.log; earlier runs become RANK.1.log and so on (default: not kept)")
	flags.BoolVar(&f.tag, "tag", true, "print the rank before each output line")
	flags.BoolVar(&f.noTag, "no-tag", false, "as --tag=false")
	flags.StringVar(&f.quietRanks, "quiet-ranks", "", "ranks whose output is not printed, such as 1-7")
	flags.BoolVar(&f.tty, "tty", false, "give rank 0 a terminal and the standard input, and print its output only")
	f.register(flags, "error")
	f.program.register(flags)
	f.restart.register(flags)
	return cmd
}

// spec returns the world to create.
func (f *runFlags) spec(cmd *cobra.Command, args []string, ownCluster bool) (*musterv1.WorldSpec, error) {
	switch {
	case f.perNode == 0 || f.nodes == 0:
		return nil, usagef("-n and --nnodes must be at least 1")
	case uint64(f.perNode)*uint64(f.nodes) > 1<<24:
		return nil, usagef("-n %d on %d nodes: at most %d ranks", f.perNode, f.nodes, 1<<24)
	case f.nodes > 1 && f.world == "" && !ownCluster:
		return nil, usagef("--nnodes %d needs --world: the same name on all machines, such as \"job-$SLURM_JOB_ID\"", f.nodes)
	case f.nodes > 1 && ownCluster && f.heads == "":
		return nil, usagef("--nnodes %d needs --head with the names of up to three of the machines, or --servers with a cluster that all can reach", f.nodes)
	case f.world == "" && f.heads != "":
		f.world = "run-" + shortHash(f.heads) // the same on all machines
	case f.world == "":
		f.world = "run-" + randomHex()
	}
	if err := checkWorlds(cmd, []string{f.world}); err != nil {
		return nil, err
	}
	spec := &musterv1.WorldSpec{
		World: f.world, Shape: &musterv1.Shape{Dims: []uint32{f.perNode * f.nodes}}, ProcsPerHost: f.perNode, ReservedOnly: true, Notify: f.notify,
	}
	if f.eviction.ns == 0 {
		f.eviction.ns = int64(runEviction)
	}
	spec.Timeouts = &musterv1.Timeouts{StartNs: f.start.ns, EvictionNs: f.eviction.ns, ProcTimeoutNs: int64(f.grace)}
	var err error
	if spec.OnFailure, err = parseOnFailure(f.onFailure); err != nil {
		return nil, err
	}
	if spec.Exec, err = f.program.exec(cmd, args); err != nil {
		return nil, err
	}
	return spec, f.restart.apply(spec)
}

// abridged returns what the world needs to know of a program that every machine has on its command
// line. Arguments and variables that are more than a world takes, or no text, are only counted.
func abridged(exec *musterv1.Exec) *musterv1.Exec {
	const most = 16 << 10
	text := strings.Join(exec.GetArgs(), "\x00")
	for _, v := range exec.GetVariables() {
		text += "\x00" + v.GetKey() + "=" + v.GetValue()
	}
	if len(text) <= most && utf8.ValidString(text) {
		return exec
	}
	short := proto.CloneOf(exec)
	short.Variables, short.Args = nil, []string{fmt.Sprintf("(%d arguments, %s)", len(exec.GetArgs()), shortHash(text))}
	return short
}

func randomHex() string {
	random := make([]byte, 4)
	_, _ = rand.Read(random) // never fails
	return hex.EncodeToString(random)
}

// runEviction is how long the ranks of `muster run` wait for a machine that is silent.
const runEviction = 30 * time.Second

func (f *runFlags) run(ctx context.Context, c *cli, ownCluster bool, spec *musterv1.WorldSpec, in io.Reader, out, log io.Writer) error {
	surviveBrokenPipes()
	output, err := f.output(in, out, log)
	if err != nil {
		return err
	}
	// Searching all output for secrets would slow it down, so such a job shares none.
	output.shared = !ownCluster && f.heads == "" && len(spec.GetExec().GetSecrets()) == 0
	servers, err := c.serverList()
	if err != nil {
		return err
	}
	access := c.access
	var shared *jobCluster
	switch {
	case f.heads != "":
		if shared, err = newJobCluster(f.world, int(f.nodes), strings.Split(f.heads, ",")); err != nil {
			return err
		}
		if access, err = c.ownAccess(); err != nil {
			return err
		}
		shared.access = access
		defer func() { awaitPosted(shared.own, log); shared.close() }()
		if err := shared.start(ctx, f, log); err != nil {
			return err
		}
		servers = shared.addresses()
	case ownCluster:
		access = client.Config{Keys: tlsconf.NewKeyring(tlsconf.NewSecret())} // no other process needs it
		local, err := startLocal(1, 0, "", node.Config{Keys: access.Keys}, f.logLevel, log)
		if err != nil {
			return err
		}
		defer func() { awaitPosted(local.nodes[0], log); local.close() }()
		servers = local.addresses
		if f.advertise == "" {
			f.advertise = "127.0.0.1" // every rank is on this machine
		}
	}
	cfg, err := f.config("run", f.slurm.node, servers, log)
	if err != nil {
		return err
	}
	cfg.State, cfg.Output, cfg.AnyName = agent.NoStateDir(), output, true
	cfg.Offer = &musterv1.HostSpec{Slots: f.perNode, Devices: agent.Devices()}
	cfg.Exec, spec.Exec = spec.Exec, abridged(spec.Exec)
	access.Servers, cfg.Insecure = servers, access.Insecure
	if cfg.Client, err = client.New(access); err != nil {
		return err
	}
	defer cfg.Client.Close()
	j := &job{
		cluster: cfg.Client.Cluster(), spec: spec, replace: f.replace, single: f.nodes == 1, timeout: c.timeout,
		console: output.console, flush: output.flush, log: log, machine: cfg.Name, nodes: f.slurm.nodes,
	}
	if shared == nil {
		return j.run(ctx, cfg)
	}
	j.silence, j.silent = time.Duration(f.eviction.ns), make(chan struct{})
	defer func() { shared.confirm(j) }()
	return j.run(ctx, cfg)
}

// rankTag is what output of a rank begins with.
func rankTag(rank uint32) string { return fmt.Sprintf("[%d] ", rank) }

// output returns where the output of the ranks goes.
func (f *runFlags) output(in io.Reader, out, log io.Writer) (*runOutput, error) {
	var quiet []uint32
	if f.quietRanks != "" {
		var err error
		if quiet, err = parseRanks(f.quietRanks); err != nil {
			return nil, err
		}
	}
	tag := rankTag
	if f.noTag || !f.tag {
		tag = func(uint32) string { return "" }
	}
	if f.logDir != "" {
		if err := os.MkdirAll(f.logDir, 0o755); err != nil {
			return nil, fmt.Errorf("--log-dir: %w", err)
		}
	}
	stdin, _ := in.(*os.File)
	return &runOutput{
		console: newConsole(out, log, f.perNode, tag), quiet: func(rank uint32) bool { return f.tty || slices.Contains(quiet, rank) },
		logDir: f.logDir, logBytes: f.logBytes, stdin: stdin, tty: f.tty, readers: map[uint32]*rankOutput{},
	}, nil
}
