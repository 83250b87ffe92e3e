package cli

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/transport/client"
	"muster/transport/input"
)

const defaultServer = "127.0.0.1:" + input.DefaultPort

// cli holds the global flags.
type cli struct {
	servers string
	access  client.Config // without Servers
	timeout time.Duration
	output  string
	args    []string // the command line
	parsed  bool     // the command line was valid: later errors are not about usage
}

func newRoot(c *cli) *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "Run and supervise groups of ranked processes",
		Long: `Muster runs and supervises groups of ranked processes across machines.

A world is such a group, for example one training job. Its processes (procs) have ranks 0 to N-1.
A host is a machine that runs some of them; all hosts are the pool.

Exit codes: 0 success, 1 failure, 2 usage error, 3 no server answered, 4 timeout, 5 disk hangs.`,
		Args: cobra.NoArgs,
		// run prints errors itself, in one form.
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if c.servers == "" && cmd.Flags().Changed("servers") {
				return parse.Usagef("--servers is empty: give at least one host:port")
			}
			if (c.access.CertFile == "") != (c.access.KeyFile == "") {
				return parse.Usagef("give --cert and --key together")
			}
			if err := checkOutput(cmd, c.output); err != nil {
				return err
			}
			if c.timeout <= 0 {
				return parse.Usagef("--timeout %v: give a duration above 0, such as 10s", c.timeout)
			}
			c.access.RememberServers = !cmd.Flags().Changed("servers") // the flag may pick out one node
			c.parsed = true
			c.warnOfInput(cmd, args)
			c.warnOfGlobalFlags(cmd)
			return nil
		},
	}
	c.register(root)
	addSection(root, "Jobs",
		newRun(c), newSubmit(c), newWorld(c), newJob(c), newPs(c), newLogs(c), newExec(c), newExplain(c), newView(c), newWatch(c),
		newAddress(c), newUI(c))
	addSection(root, "Sharing", newQueue(c), newUsage(c), newTeam(c))
	addSection(root, "Hosts",
		newHost(c), newHosts(c), newSchedule(c, "cordon"), newSchedule(c, "uncordon"), newSchedule(c, "drain"))
	addSection(root, "Servers", newServer(c), newDev(c), newHealth(c))
	addSection(root, "Cluster", newStatus(c), newAlarm(c), newCluster(c), newState(c), newStop(c), newStart(c))
	addSection(root, "Access", newAccess(c), newLogin(c), newLogout(c), newWhoAmI(c), newSecret(c))
	addSection(root, "Tools", newBench(c), newKeep(), newMpirun(c), newVersion(c))
	root.SetHelpCommandGroupID("Tools")
	root.SetCompletionCommandGroupID("Tools")
	addFormerNames(root)
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// register declares the flags for cmd and all commands below it.
func (c *cli) register(cmd *cobra.Command) {
	// --servers is no List: one server is enough, and a second flag often overrides that of an alias.
	flagdef.Text(cmd, &c.servers, "servers", os.Getenv("MUSTER_SERVERS"),
		"addresses (host:port) of some or all servers, separated by commas; or set MUSTER_SERVERS (default: those of your login, or "+defaultServer+")")
	flagdef.Bool(cmd, &c.access.Insecure, "insecure", false, "run or call an open cluster, without TLS, in which every caller is an operator")
	flagdef.Path(cmd, &c.access.SecretFile, "secret-file", "",
		"file with the cluster's secret; or set MUSTER_SECRET_FILE (default: DATA-DIR/secret, or that of your user)")
	flagdef.Path(cmd, &c.access.CertFile, "cert", "", "your certificate of the servers' --client-ca, instead of a login")
	flagdef.Path(cmd, &c.access.KeyFile, "key", "", "key of --cert")
	flagdef.Path(cmd, &c.access.CAFile, "ca", "", "with --cert, the authority of the servers (default: those of the system)")
	flagdef.Duration(cmd, &c.timeout, "timeout", 10*time.Second, "time limit of the command")
	flagdef.Choice(cmd, &c.output, "output,o", "table", "output format: table or json; for 'muster usage' also csv")
	cmd.PersistentFlags().AddFlagSet(cmd.Flags())
}

// checkOutput accepts the formats that a command can print.
func checkOutput(cmd *cobra.Command, format string) error {
	switch hasCSV := cmd.Annotations[printsCSV] != ""; {
	case format == "table" || format == "json" || format == "csv" && hasCSV:
		return nil
	case hasCSV:
		return parse.Usagef("--output %q: give table, json or csv", format)
	}
	return parse.Usagef("--output %q: give table or json", format)
}

// group returns a command that only has subcommands.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// serverList parses --servers; nil if it is not set.
func (c *cli) serverList() ([]string, error) {
	servers, _, err := parse.Servers(c.serversOrigin(), c.servers)
	if err == nil && len(servers) == 0 && c.servers != "" {
		err = parse.Usagef("%s is empty: give at least one host:port", c.serversOrigin())
	}
	return servers, err
}

// serversOrigin names the flag or the variable that the list of servers is from.
func (c *cli) serversOrigin() string {
	if c.servers == os.Getenv("MUSTER_SERVERS") {
		return "MUSTER_SERVERS"
	}
	return "--servers"
}

// request makes one call to the cluster and prints the answer, as JSON or as the text that write
// produces.
func request[Q any, A proto.Message](
	c *cli, cmd *cobra.Command, call func(*client.Cluster, context.Context, Q) (A, error), req Q, write func(*render.Buffer, A),
) error {
	return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		answer, err := call(cluster, ctx, req)
		if err != nil {
			return err
		}
		return c.printer(cmd).Message(answer, func(t *render.Buffer) { write(t, answer) })
	})
}

// cluster connects to the cluster and calls do with a context that ends after --timeout.
func (c *cli) cluster(cmd *cobra.Command, do func(context.Context, *client.Cluster) error) error {
	return c.connect(func(cluster *client.Cluster) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), c.timeout)
		defer cancel()
		return do(ctx, cluster)
	})
}

// wait is cluster for commands that wait for events: ctx has a deadline only if the user set
// --timeout. The first call uses first, which always has one, so that a cluster that does not
// answer ends the command.
func (c *cli) wait(cmd *cobra.Command, do func(ctx, first context.Context, cluster *client.Cluster) error) error {
	return c.cluster(cmd, func(first context.Context, cluster *client.Cluster) error {
		if cmd.Flags().Changed("timeout") {
			return do(first, first, cluster)
		}
		return do(cmd.Context(), first, cluster)
	})
}

// newClient returns a client with a credential, for the servers of the flags, else those of the
// credential, else the default.
func (c *cli) newClient(cfg client.Config) (muster *client.Client, err error) {
	if cfg.Servers, err = c.serverList(); err != nil {
		return nil, err
	}
	if muster, err = client.New(cfg); errors.Is(err, client.ErrNoServers) {
		cfg.Servers, cfg.RememberServers = []string{defaultServer}, false
		return client.New(cfg)
	}
	return muster, err
}

// connect calls do with a client of the cluster.
func (c *cli) connect(do func(*client.Cluster) error) error {
	muster, err := c.newClient(c.access)
	if err != nil {
		return err
	}
	defer muster.Close()
	return do(muster.Cluster())
}

// printer prints to the output of cmd in the format of --output.
func (c *cli) printer(cmd *cobra.Command) render.Printer {
	return render.Printer{Out: cmd.OutOrStdout(), JSON: c.output == "json"}
}
