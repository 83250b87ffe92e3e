package serve

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/logins"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/parse"
	"muster/transport/client"
	"muster/transport/loginsocket"
)

// Unix logins: each root agent with --user offers them beside its ranks. The agent of a login node
// does nothing else. It never joins, so it is in no list of hosts, and its end raises no alarm.

// loginNodeFlags are the agent's flags that have an effect on a login node.
var loginNodeFlags = []string{"login-node", "login", "user", "state-dir", "machine", "log-level", lifetimeFlag, inheritsFlag}

// lifetimeFlag shortens the tokens of Unix logins, for tests.
const lifetimeFlag = "login-lifetime"

// checkLoginNode rejects the flags that describe jobs, if the agent runs none.
func (f *hostFlags) checkLoginNode(cmd *cobra.Command) (err error) {
	if !f.loginNode {
		return nil
	}
	cmd.LocalNonPersistentFlags().VisitAll(func(flag *pflag.Flag) {
		if flag.Changed && !slices.Contains(loginNodeFlags, flag.Name) {
			err = parse.Usagef("--%s has no effect with --login-node, since a login node runs no jobs; omit one of them", flag.Name)
		}
	})
	return err
}

// mayVouch reports whether this process has a use for the socket. An open cluster has no logins.
func mayVouch(c *base.Globals) bool { return !c.Access.Insecure && !loginsocket.IsDisabled() }

func (f *hostFlags) newLogins(muster *client.Client, shared *machine.User, log hclog.Logger) *logins.Service {
	hostname, _ := os.Hostname() // The name only labels the logins.
	return logins.New(logins.Config{
		Client: muster, Machine: cmp.Or(f.machine, hostname), Shared: shared.Uid, Lifetime: f.loginLifetime, Logger: log,
		StateDir: f.stateDir, IsLoginNode: f.loginNode,
	})
}

// runLoginNode serves Unix logins until ctx ends.
func (f *hostFlags) runLoginNode(ctx context.Context, c *base.Globals, in io.Reader, log io.Writer) error {
	switch {
	case f.user == "":
		return parse.Usagef("--login-node requires --user, with the account that jobs share on your hosts, such as muster-jobs")
	case !mayVouch(c):
		return parse.Usagef("--login-node has no effect with --insecure or MUSTER_NO_UNIX_LOGIN; omit one of them")
	}
	daemon.SurviveBrokenPipes()
	hangups := catchHangups(true)
	service := daemon.TakeSystemd()
	shared, err := lookUpUser(f.user)
	if err != nil {
		return err
	}
	logger, err := newLogger("host", f.logLevel, log)
	if err != nil {
		return err
	}
	state, err := statedir.Open(f.stateDir)
	if err != nil {
		return err
	}
	defer state.Close()
	if state.HasRanks() {
		return errors.New("cannot become a login node: this host still has ranks; start it without --login-node, and run 'muster drain' first")
	}
	muster, err := f.awaitClient(ctx, c, service, false, in, log)
	if err != nil {
		return err
	}
	defer muster.Close()
	vouching := f.newLogins(muster, shared, logger)
	exitOnRestart(noRanks{}, service, logger)
	stopSupervising := service.Supervise(ctx, logger, func() string { return "login node; " + vouching.Status() })
	defer stopSupervising()
	go replaceOnHangup(ctx, hangups, noRanks{}, service, logger)
	vouching.Run(ctx)
	return nil
}
