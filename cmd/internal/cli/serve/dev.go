package serve

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	devNodes = 3
	// devReady is how long the nodes may take to elect a leader, on top of two election timeouts.
	devReady = 20 * time.Second
	// devSlots is how many ranks the host of a development cluster runs at once.
	devSlots = 64
)

type devFlags struct {
	port            int
	dataDir         string
	logDir          string
	logBound        logBoundFlag
	logLevel        string
	openMetrics     bool
	electionTimeout time.Duration
	settings        settingFlags
}

func NewDev(c *base.Globals) *cobra.Command {
	f := &devFlags{}
	cmd := &cobra.Command{
		Use:     "dev",
		Short:   "Run a development cluster of three nodes and one host in a single process",
		Example: "  muster dev",
		Args:    cobra.NoArgs,
		PreRunE: needsLinux,
		RunE: func(cmd *cobra.Command, _ []string) error {
			access, err := ownAccess(c)
			if err != nil {
				return err
			}
			return f.run(cmd.Context(), access, c.Version, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flagdef.Int(cmd, &f.port, "port", 7380, "port of the first node; the other nodes use the next two ports; 0 picks free ports")
	flagdef.Directory(cmd, &f.dataDir, "data-dir", "", "data directory (default: none, data is kept in memory)")
	flagdef.Directory(cmd, &f.logDir, "log-dir", filepath.Join(DefaultStateDir(os.Getuid()), "logs"), "directory for the output of ranks")
	base.DescribeDefault(cmd, "log-dir", "logs, inside the default --state-dir of 'muster host'")
	f.logBound.register(cmd)
	flagdef.TextOf(readLogLevel)(cmd, &f.logLevel, "log-level", "error", logLevelUsage)
	flagdef.Bool(cmd, &f.openMetrics, "open-metrics", false, openMetricsUsage)
	flagdef.Duration(cmd, &f.electionTimeout, "election-timeout", node.Profiles[0].Timeout,
		"time without contact from the leader before an election starts; increase it on a busy machine")
	f.settings.register(cmd, fsm.Never) // The default of --max-grace is never.
	return cmd
}

func (f *devFlags) run(ctx context.Context, access client.Config, version string, out, log io.Writer) error {
	daemon.SurviveBrokenPipes()
	settings, err := f.settings.settings()
	if err != nil {
		return err
	}
	start := time.Now()
	cfg := node.Config{
		Version: version, Settings: settings, UnsetSettings: f.settings.unset(),
		Keys: access.Keys, OpenMetrics: f.openMetrics, Timeout: f.electionTimeout,
	}
	cfg.Logger, err = newServerLogger("", f.logLevel, log)
	if err != nil {
		return err
	}
	local, err := node.StartLocal(devNodes, f.port, f.dataDir, cfg)
	if err != nil {
		return err
	}
	defer local.Close()
	access.Servers = local.Addresses
	c, err := client.New(access)
	if err != nil {
		return err
	}
	defer c.Close()
	readyCtx, cancel := context.WithTimeout(ctx, devReady+2*f.electionTimeout)
	defer cancel()
	leader, err := c.Cluster().FindLeader(readyCtx)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	host, err := f.host(c, local.Addresses, log)
	if err != nil {
		return err
	}
	console := "https://" + local.Addresses[0] + "/ ('muster ui' opens it and logs you in)"
	if access.Insecure {
		console = "http://" + local.Addresses[0] + "/"
	}
	fmt.Fprintf(out, "A cluster of %d nodes is ready after %v; node %s leads. Ctrl-C ends it. In another terminal:\n\n"+
		"  export MUSTER_SERVERS=%s\n  muster world create hello --procs 2 -- sh -c 'echo hello from $RANK'\n  muster logs hello\n\n"+
		"The console is at %s\n",
		devNodes, time.Since(start).Round(time.Millisecond), leader.GetNode(), strings.Join(local.Addresses, ","), console)
	if len(hardware.Devices()) > 0 {
		fmt.Fprintln(out, "Pass --gpus to each world that needs GPUs.")
	}
	return host.Run(ctx, daemon.SecondInterrupt())
}

// host returns the cluster's only host agent, which has no state directory.
func (f *devFlags) host(c *client.Client, servers []string, log io.Writer) (*agent.Agent, error) {
	flags := agentFlags{advertise: "127.0.0.1", portRange: defaultPorts, logLevel: f.logLevel, gpus: gpu.Options{Poll: gpu.DefaultPoll}}
	cfg, err := flags.config("host", "", servers, log)
	if err != nil {
		return nil, err
	}
	cfg.Client = c
	cfg.State = statedir.None()
	cfg.AnyName = true // A number is appended if the name is taken.
	cfg.Offer = &musterv1.HostSpec{Slots: devSlots, Devices: hardware.Devices()}
	cfg.Output, err = f.logBound.logs(f.logDir)
	if err != nil {
		return nil, err
	}
	cfg.LogBytes = defaultLogBytes
	cfg.Confinement = agent.Confinement{Enabled: true, PinCPUs: true}
	cfg.AllowExec = true
	cfg.Images, err = flags.images.engine("")
	if err != nil {
		return nil, err
	}
	return agent.New(cfg)
}
