package base

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/input"
)

// DefaultServer is the server of a caller that names none and has no login.
const DefaultServer = "127.0.0.1:" + input.DefaultPort

// HelpWidth is the column at which the help wraps the descriptions of flags.
const HelpWidth = 100

// Globals holds the global flags.
type Globals struct {
	Servers string
	Access  client.Config // without Servers
	Timeout time.Duration
	Output  string
	Version string   // the name of this build
	Args    []string // the command line
	Parsed  bool     // the command line was valid: later errors are not about usage

	root *cobra.Command // has the context and the output of the command that runs
	// lacksLogin is set if nothing names a server: see no_login.go.
	lacksLogin bool
}

// Register declares the flags for cmd and all commands below it.
func (c *Globals) Register(cmd *cobra.Command) {
	c.root = cmd
	// A repeated --servers replaces the earlier value, so that a user can override a shell alias.
	flagdef.Text(cmd, &c.Servers, "servers", os.Getenv("MUSTER_SERVERS"),
		"comma-separated addresses (host:port) of some or all servers; can also be set with MUSTER_SERVERS "+
			"(default: the servers that you logged in to, or "+DefaultServer+")")
	flagdef.Bool(cmd, &c.Access.Insecure, "insecure", false,
		"run or connect to an open cluster, which does not use TLS and treats every client as an operator")
	flagdef.Path(cmd, &c.Access.SecretFile, "secret-file", "",
		"file that contains the cluster's secret; can also be set with MUSTER_SECRET_FILE (default: DATA-DIR/secret, or your own secret file)")
	flagdef.Path(cmd, &c.Access.CertFile, "cert", "",
		"client certificate to use instead of a login; it must be signed by the servers' --client-ca")
	flagdef.Path(cmd, &c.Access.KeyFile, "key", "", "private key for --cert")
	flagdef.Path(cmd, &c.Access.CAFile, "ca", "", "CA certificate for verifying the servers when you use --cert (default: the system's CAs)")
	flagdef.Duration(cmd, &c.Timeout, "timeout", 10*time.Second, "time limit for the command")
	flagdef.Choice(cmd, &c.Output, "output,o", "table", "output format: table or json; 'muster jobs', 'stats' and 'usage' also support csv")
	cmd.PersistentFlags().AddFlagSet(cmd.Flags())
}

// ServerList parses --servers; nil if it is not set.
func (c *Globals) ServerList() ([]string, error) {
	servers, _, err := parse.Servers(c.serversOrigin(), c.Servers)
	if err == nil && len(servers) == 0 && c.Servers != "" {
		err = parse.Usagef("%s is empty: give at least one host:port", c.serversOrigin())
	}
	return servers, err
}

// serversOrigin names the flag or the variable that the list of servers is from.
func (c *Globals) serversOrigin() string {
	if c.Servers == os.Getenv("MUSTER_SERVERS") {
		return "MUSTER_SERVERS"
	}
	return "--servers"
}

// Request makes one call to the cluster and prints the answer, as JSON or as the text that write
// produces.
func Request[Q any, A proto.Message](
	c *Globals, cmd *cobra.Command, call func(*client.Cluster, context.Context, Q) (A, error), req Q, write func(*render.Buffer, A),
) error {
	return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		answer, err := call(cluster, ctx, req)
		if err != nil {
			return err
		}
		return c.Printer(cmd).Message(answer, func(t *render.Buffer) { write(t, answer) })
	})
}

// Cluster connects to the cluster and calls do with a context that ends after --timeout.
func (c *Globals) Cluster(cmd *cobra.Command, do func(context.Context, *client.Cluster) error) error {
	return c.WithClient(cmd, func(muster *client.Client) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
		defer cancel()
		return do(ctx, muster.Cluster())
	})
}

// Wait connects to the cluster and calls do, for a command that may wait indefinitely. ctx is for
// the wait, and has a deadline only if the user set --timeout. requestCtx always ends after
// --timeout. Use it for the initial requests, so that the command fails if no server answers.
func (c *Globals) Wait(cmd *cobra.Command, do func(ctx, requestCtx context.Context, cluster *client.Cluster) error) error {
	return c.Cluster(cmd, func(requestCtx context.Context, cluster *client.Cluster) error {
		if cmd.Flags().Changed("timeout") {
			return do(requestCtx, requestCtx, cluster)
		}
		return do(cmd.Context(), requestCtx, cluster)
	})
}

// NewClient returns a client with the credential in cfg. The client uses the servers of --servers,
// or else the servers stored with the credential, or else DefaultServer.
func (c *Globals) NewClient(cfg client.Config) (muster *client.Client, err error) {
	cfg.Servers, err = c.ServerList()
	if err != nil {
		return nil, err
	}
	muster, err = client.New(cfg)
	if errors.Is(err, client.ErrNoServers) {
		cfg.Servers = []string{DefaultServer}
		cfg.RememberServers = false
		cfg.Dial = c.dialDefaultServer()
		c.lacksLogin = true
		return client.New(cfg)
	}
	return muster, err
}

// ConfiguredClient returns a client if a flag, a variable or a login names servers, and else nil.
// It is for commands that also work without a cluster. Inside a job, the client has a credential of
// the job's owner if one is found before ctx ends, and else the rank's pass.
func (c *Globals) ConfiguredClient(ctx context.Context) *client.Client {
	cfg := c.Access
	cfg.Servers, _ = c.ServerList()
	muster, err := client.New(cfg)
	if err != nil {
		return nil
	}
	world, hasPass := c.worldOfPass()
	if !hasPass {
		return muster
	}
	owner, err := rank{c: c, world: world, pass: muster}.findOwner(ctx)
	if err != nil {
		return muster
	}
	_ = muster.Close()
	return owner
}

// Connect calls do with a client of the cluster, and sets no deadline. It is for commands such as
// submit, which need more rights than a rank's own token (its pass) has.
func (c *Globals) Connect(do func(*client.Cluster) error) error {
	return c.WithClient(c.root, func(muster *client.Client) error {
		c.warnIfNotOwner(muster.Cluster())
		return do(muster.Cluster())
	})
}

// WithClient calls do once with a client. Inside a job, the client has either the rank's pass or a
// credential of the job's owner, depending on cmd: see pass.go.
func (c *Globals) WithClient(cmd *cobra.Command, do func(*client.Client) error) error {
	muster, err := c.NewClient(c.Access)
	if err != nil {
		return err
	}
	defer muster.Close()
	if world, ok := c.worldOfPass(); ok {
		return rank{c: c, cmd: cmd, world: world, pass: muster}.run(do)
	}
	err = c.withUnixLoginHint(muster, c.withLoginHint(do(muster)))
	return c.withTitleHint(cmd, muster.Cluster(), err)
}

// IsOpen reports whether a cluster is open, so that requests travel without TLS.
func (c *Globals) IsOpen(ctx context.Context, cluster *client.Cluster) (bool, error) {
	if !c.Access.Insecure && os.Getenv("MUSTER_INSECURE") == "" {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	isSecured := func(n *musterv1.NodeStatus) bool { return n.GetSecurity().GetSecured() }
	return !slices.ContainsFunc(status.GetNodes(), isSecured), err
}

// Warn prints a warning to the error output of the command that runs.
func (c *Globals) Warn(text string) { parse.Warn(c.root.ErrOrStderr(), text) }

// Printer prints to the output of cmd in the format of --output.
func (c *Globals) Printer(cmd *cobra.Command) render.Printer {
	return render.Printer{Out: cmd.OutOrStdout(), JSON: c.Output == "json"}
}

// IfTimeoutGiven returns a context that ends after --timeout only if the user set that flag.
func (c *Globals) IfTimeoutGiven(ctx context.Context, cmd *cobra.Command) (context.Context, context.CancelFunc) {
	if cmd.Flags().Changed("timeout") {
		return context.WithTimeout(ctx, c.Timeout)
	}
	return context.WithCancel(ctx)
}
