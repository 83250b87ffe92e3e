package serve

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/launch"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

type runFlags struct {
	agentFlags
	tag, noTag bool
	quietRanks string
	tty        bool
	allowExec  bool
	perNode    uint32
	nodes      parse.CountRange
	heads      string
	slurm      slurm.Job
	world      string
	replace    bool
	onFailure  string
	notify     string
	start      parse.Timeout
	eviction   parse.Timeout
	program    specflags.Program
	restart    specflags.Restart
	elastic    specflags.Elastic
	resources  specflags.Resources
}

func NewRun(c *base.Globals) *cobra.Command {
	f := &runFlags{nodes: parse.CountRange{Min: 1, Max: 1}, eviction: parse.Timeout{AllowNever: true}}
	cmd := &cobra.Command{
		Use:   "run [-n N] [--nnodes M --head NODES] -- PROGRAM ARGS…",
		Short: "Run a program as N ranks and wait for them",
		Long: `Run a program as N ranks and wait for them to finish. Each output line is prefixed with its rank.
Rank 0 receives stdin. If stdin is a terminal, rank 0 receives it only with --tty.

To use several machines, run the same command on each machine, with --nnodes and --head. The head
nodes run a temporary cluster for the job. With three head nodes, the job's cluster survives the
loss of one. Under srun, you can omit both flags: start one task per node, with one CPU for each
rank.

With --servers, the job uses a permanent cluster instead. Outside Slurm, this requires --nnodes and
--world. The ranks start when all machines have joined.

With --nnodes MIN:MAX and --restart all, the job continues when a machine is lost, and grows when
another machine joins.

Without --servers, all machines must have your secret. They already have it if they share your home
directory. Otherwise, set MUSTER_SECRET on all of them to one secret from 'muster secret new'.

Restarts and stalled ranks are reported on stderr. Use --time to limit the job's run time. --timeout
limits only individual requests to the cluster.

The exit code is 0 if every rank succeeded. Otherwise, it is the exit code of the first rank that
failed. It is 93 if a machine was lost, and 3 if the head nodes were lost. In these two cases, the
same job may succeed on other machines. The exit code is 124 if the job reached its time limit.

Ctrl-C, SIGTERM, SIGQUIT or closing the terminal stops all ranks on all machines. Press Ctrl-C twice
to kill the ranks on this machine. SIGUSR1, SIGUSR2 and SIGHUP are forwarded to the ranks.`,
		Example: `  muster run -n 8 -- ./train.sh
  muster run -n 8 --gpus 1 --time 4h --warn USR1@5m -- python3 train.py
  muster run -n 8 --restart all --max-restarts 10 -- python3 train.py
  muster run --nnodes 4 -n 8 --head node1,node2,node3 -- python3 train.py
  muster run --nnodes 3:6 -n 8 --head node1,node2,node3 --restart all -- python3 train.py
  srun -N 4 --ntasks-per-node 1 --cpus-per-task 8 muster run -n 8 -- python3 train.py`,
		Args: func(cmd *cobra.Command, args []string) error {
			if specflags.HasImage(cmd) {
				return nil
			}
			return cobra.MinimumNArgs(1)(cmd, args)
		},
		PreRunE: needsLinux,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return parse.Usagef("specify the program after --, such as: muster run -n 2 -- ./train.sh")
			}
			if !cmd.Flags().Changed("servers") && f.leavesOuterCluster(c) {
				c.Servers = ""
			}
			ownCluster := c.Servers == ""
			if err := f.findNodes(cmd, ownCluster); err != nil {
				return err
			}
			spec, err := f.spec(cmd, args, ownCluster)
			if err != nil {
				return err
			}
			f.warnOfFlags(cmd, spec, ownCluster)
			return f.run(cmd, c, ownCluster, spec)
		},
	}
	flags := cmd.Flags()
	flagdef.Uint32(cmd, &f.perNode, "procs,n", 1,
		"number of ranks per machine (not the total, as it is in 'muster world create')")
	flagdef.CountRange(cmd, &f.nodes, "nnodes",
		"number of machines that run this command, or a range MIN:MAX; under srun, it defaults to the number of nodes in the job step")
	flagdef.ListOf(parse.ReadHeads)(cmd, &f.heads, "head", "",
		"machines that run the job's cluster, as NAME or NAME:PORT; the first three are used, "+
			"or only the first if you list fewer than three (default: the nodes of the Slurm job)")
	flagdef.Text(cmd, &f.world, "world", "",
		"name of the job, which must be new and the same on all machines "+
			"(default: derived from the Slurm job ID or from --head, otherwise random)")
	flagdef.Bool(cmd, &f.replace, "replace", false, "reuse the name of a world that has ended; pass this flag on all machines")
	flagdef.Choice(cmd, &f.onFailure, "on-failure", "stop", "action to take on the other ranks when a rank fails: stop or keep")
	flagdef.Text(cmd, &f.notify, "notify", "", specflags.NotifyUsage)
	flags.Var(&f.start, "start-timeout",
		"time limit for all machines to join, per attempt (default: 10m for head nodes, none for other machines)")
	flags.Var(&f.eviction, "eviction",
		"time that the job can be unhealthy, or its head nodes unreachable, before all ranks are stopped, or never "+
			"(default: 30s; with --on-failure keep, a failed rank stops no other)")
	flagdef.Directory(cmd, &f.logDir, "log-dir", "",
		"directory to store each rank's output in, as RANK.log; logs of earlier runs are renamed to RANK.1.log and so on (default: not stored)")
	flagdef.Bool(cmd, &f.tag, "tag", true, "prefix each output line with its rank")
	flagdef.Bool(cmd, &f.noTag, "no-tag", false, "same as --tag=false")
	flagdef.List(cmd, &f.quietRanks, "quiet-ranks", "", "ranks whose output is not printed, such as 1-7")
	flagdef.Bool(cmd, &f.tty, "tty", false, "attach rank 0 to a terminal and to stdin, and print only that rank's output")
	flagdef.Bool(cmd, &f.allowExec, "allow-exec", false, "allow 'muster exec', which lets your team's operators run commands as you")
	f.register(cmd, "error", specflags.WorldGraceUsage)
	f.images.register(cmd, runImageDir)
	f.program.Register(cmd)
	f.program.RegisterStartup(cmd)
	flags.Lookup("cwd").Usage = "working directory of the program (default: the current directory)"
	f.restart.Register(cmd)
	f.elastic.Register(cmd)
	f.resources.Register(cmd, "the ranks see what this command sees", "no limit")
	return cmd
}

// leavesOuterCluster reports whether this command runs inside a rank, and should ignore the
// MUSTER_SERVERS of that outer job. It should if its only credential is the rank's token (the
// pass), which cannot create a world. It also should if --head asks for a separate cluster.
func (f *runFlags) leavesOuterCluster(c *base.Globals) bool {
	onlyPass := strings.HasPrefix(os.Getenv("MUSTER_TOKEN"), string(tlsconf.KindPass)) &&
		os.Getenv("MUSTER_TOKEN_FILE") == "" && c.Access.CertFile == "" && c.Access.SecretFile == ""
	return os.Getenv("MUSTER_RUN") != "" && (onlyPass || f.heads != "")
}

// spec returns the world to create.
func (f *runFlags) spec(cmd *cobra.Command, args []string, ownCluster bool) (*musterv1.WorldSpec, error) {
	const maxRanks = 1 << 24
	switch {
	case f.perNode == 0 || f.nodes.Min == 0:
		return nil, parse.Usagef("-n and --nnodes must be at least 1")
	case uint64(f.perNode)*uint64(f.nodes.Max) > maxRanks:
		return nil, parse.Usagef("-n %d on %d nodes: at most %d ranks", f.perNode, f.nodes.Max, maxRanks)
	case f.nodes.Max > 1 && f.world == "" && !ownCluster:
		return nil, parse.Usagef("--nnodes %v requires --world; use the same name on all machines, such as \"job-$SLURM_JOB_ID\"", &f.nodes)
	case f.nodes.Max > 1 && ownCluster && f.heads == "":
		return nil, parse.Usagef("--nnodes %v requires --head with the names of up to three of the machines, "+
			"or --servers with a cluster that all can reach", &f.nodes)
	case f.world == "":
		f.world = launch.DefaultWorld(f.heads)
	}
	if err := base.CheckWorlds(cmd, []string{f.world}); err != nil {
		return nil, err
	}
	spec := &musterv1.WorldSpec{
		World: f.world, Shape: &musterv1.Shape{Dims: []uint32{f.perNode * f.nodes.Min}}, ProcsPerHost: f.perNode,
		ReservedOnly: true, Notify: f.notify,
	}
	spec.Timeouts = &musterv1.Timeouts{StartNs: f.start.Ns, EvictionNs: f.eviction.Ns, ProcTimeoutNs: int64(f.grace)}
	var err error
	spec.OnFailure, err = parse.OnFailure(f.onFailure)
	if f.eviction.Ns == 0 && spec.OnFailure != musterv1.FailurePolicy_FAILURE_POLICY_KEEP { // a timeout would stop kept ranks
		spec.Timeouts.EvictionNs = int64(launch.DefaultEviction)
	}
	if err != nil {
		return nil, err
	}
	spec.Exec, err = f.program.Exec(cmd, args)
	if err != nil {
		return nil, err
	}
	if err := f.resources.Apply(cmd, spec); err != nil {
		return nil, err
	}
	if spec.Warn != nil && spec.TimeLimitNs == 0 {
		return nil, parse.Usagef("--warn needs --time")
	}
	specflags.WarnOfRun(cmd, spec) // It warns of GPU variables that would have no effect.
	if err := f.restart.Apply(spec); err != nil {
		return nil, err
	}
	if err := f.elastic.Apply(spec, "--nnodes", f.nodes, f.perNode); err != nil {
		return nil, err
	}
	specflags.NoteOwnWorkers(cmd, spec) // It prints a hint if a job's only rank has several GPUs.
	return spec, nil
}

func (f *runFlags) run(cmd *cobra.Command, c *base.Globals, ownCluster bool, spec *musterv1.WorldSpec) (err error) {
	daemon.SurviveBrokenPipes()
	log := cmd.ErrOrStderr()
	cfg := launch.Config{
		Spec: spec, Replace: f.replace, Slurm: f.slurm, Access: c.Access, Timeout: c.Timeout, Version: c.Version, Log: log,
		Agent: func(servers []string) (agent.Config, error) {
			host, err := f.config("run", f.slurm.Node, servers, log)
			host.AllowExec = f.allowExec // otherwise this host runs nothing but the program of its command line
			if err == nil && spec.GetExec().GetImage() != nil {
				host.Images, err = f.images.engine("")
			}
			return host, err
		},
	}
	// A permanent cluster gets the end of the output, unless the job has secrets: redaction misses a
	// secret that the program prints in another encoding.
	sharesOutput := !ownCluster && len(spec.GetExec().GetSecrets()) == 0
	secrets, _ := rankenv.SecretLines(spec.GetExec()) // This process has read all their values.
	// PinImages resolves the image's digest, and may add a registry login to the secrets. That login
	// does not count above, since it reaches neither the cluster nor the program.
	if err := specflags.PinImages(cmd.Context(), c, nil, spec); err != nil {
		return err
	}
	cfg.Output, err = f.output(cmd, sharesOutput, secrets)
	if err != nil {
		return err
	}
	cfg.Access.Servers, err = c.ServerList()
	if err != nil {
		return err
	}
	cfg.Logger, err = newServerLogger("", f.logLevel, log)
	if err != nil {
		return err
	}
	if f.heads != "" {
		cfg.Heads = strings.Split(f.heads, ",")
		cfg.Access, err = ownAccess(c)
		if err != nil {
			return err
		}
	} else if ownCluster && f.advertise == "" {
		f.advertise = "127.0.0.1" // every rank is on this machine
	}
	return base.WithJobCode(launch.Run(cmd.Context(), cfg))
}

// output returns where the output of the ranks goes.
func (f *runFlags) output(cmd *cobra.Command, sharesOutput bool, secrets []string) (_ *terminal.Output, err error) {
	cfg := terminal.OutputConfig{
		Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(), Ranks: f.perNode, Tag: f.tag && !f.noTag, TTY: f.tty,
		LogDir: f.logDir, LogBytes: f.logBytes, Shared: sharesOutput, Secrets: secrets,
	}
	cfg.Stdin, _ = cmd.InOrStdin().(*os.File)
	if f.quietRanks != "" {
		cfg.Quiet, err = parse.Ranks("--quiet-ranks", f.quietRanks)
		if err != nil {
			return nil, err
		}
	}
	if f.logDir != "" {
		if err := os.MkdirAll(f.logDir, 0o755); err != nil {
			return nil, fmt.Errorf("--log-dir: %w", err)
		}
	}
	return terminal.NewOutput(cfg), nil
}

// findNodes takes the defaults of --nnodes, --world and --head from the Slurm job, if there is one.
func (f *runFlags) findNodes(cmd *cobra.Command, ownCluster bool) (err error) {
	if !ownCluster && f.heads != "" {
		return parse.Usagef("--head creates a cluster for this job, but --servers or MUSTER_SERVERS selects another cluster; " +
			"use only one of them")
	}
	f.slurm, err = slurm.Environment()
	if err != nil {
		return err
	}
	slurmNodes := uint32(len(f.slurm.Nodes))
	if slurmNodes > 0 && !cmd.Flags().Changed("nnodes") {
		f.nodes = parse.CountRange{Min: slurmNodes, Max: slurmNodes}
	}
	if ownCluster || f.nodes.Max > 1 {
		f.world = cmp.Or(f.world, f.slurm.World)
	}
	matchesSlurm := f.nodes.Min <= slurmNodes && slurmNodes <= f.nodes.Max
	if f.nodes.Max == 1 || !matchesSlurm {
		return nil
	}
	if f.slurm.Later { // srun has started another task on this node.
		return parse.Usagef("another task on this node already runs this command; run it once per node, as with 'srun --ntasks-per-node 1'")
	}
	if ownCluster {
		f.heads = cmp.Or(f.heads, strings.Join(f.slurm.Nodes, ","))
	}
	return nil
}

// warnOfFlags names the flags of `muster run` that do nothing, or less than their names suggest.
func (f *runFlags) warnOfFlags(cmd *cobra.Command, spec *musterv1.WorldSpec, ownCluster bool) {
	if cmd.Flags().Changed("timeout") {
		parse.Warn(cmd.ErrOrStderr(), "--timeout limits each request to the cluster, and not the job; for that, give --time")
	}
	if err := hardware.CheckProcessors(f.perNode); err != nil {
		parse.Warn(cmd.ErrOrStderr(), err.Error())
	}
	warnOfLimit := func(flag string, given bool) {
		if given {
			parse.Warn(cmd.ErrOrStderr(), flag+" is not enforced: 'muster run' leaves resource limits to Slurm, "+
				"or to the program that started it")
		}
	}
	warnOfLimit("--memory", spec.GetResources().GetMemoryBytes() > 0)
	warnOfLimit("--cpus", spec.GetResources().GetMilliCpus() > 0)
	warnOfLimit("--max-processes", spec.GetResources().GetMaxProcesses() > 0)
	quiet, _ := parse.Ranks("--quiet-ranks", f.quietRanks) // f.output reports the error.
	ranks := f.perNode * f.nodes.Max
	base.WarnUnused(cmd, "cert", ownCluster, "without --servers, the job has a cluster of its own")
	base.WarnUnused(cmd, "log-bytes", f.logDir == "", "no logs are kept without --log-dir")
	base.WarnUnused(cmd, "port-range", spec.Exec.MasterPort != 0, "--master-port names the port")
	base.WarnUnused(cmd, "tag", f.tag && f.noTag, "--no-tag overrides it")
	base.WarnUnused(cmd, "tag", f.tag && !f.noTag && f.tty, "--tty prints the output of rank 0 as it is")
	base.WarnUnused(cmd, "quiet-ranks", f.tty && slices.Contains(quiet, 0), "--tty prints the output of rank 0")
	namesNoRank := len(quiet) > 0 && slices.Min(quiet) >= ranks
	base.WarnUnused(cmd, "quiet-ranks", namesNoRank, fmt.Sprintf("the last rank of the job is %d", ranks-1))
}
