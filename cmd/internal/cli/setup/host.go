package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/sys/atomicfile"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/smallfile"
)

// These are the paths and the variable of muster-host.service.
const (
	hostConfig        = "/etc/muster/host.env"
	hostStateDir      = "/var/lib/muster-host"
	defaultInvitation = "/etc/muster/host.invitation"
	flagsVariable     = "HOST_FLAGS"
)

type hostRun struct {
	run
	agent       *cobra.Command // has the values of the flags after "--"
	hasNewToken bool
}

func newHost(c *base.Globals, m machine) *cobra.Command {
	r := &hostRun{run: run{machine: m, c: c, unit: "muster-host"}}
	return r.command(&cobra.Command{
		Use:   "host [INVITATION-FILE|-] [-- FLAGS]",
		Short: "Configure this machine as a host, and start its service",
		Long: `Configure this machine as a host, and start the agent's systemd service. Run the command as root.

A host joins with an invitation from 'muster access add NAME --role host'. Copy the invitation to
/etc/muster/host.invitation, or pass it in a file or on stdin. The command exchanges the invitation
for a token, and then deletes /etc/muster/host.invitation. A host that has a valid token keeps it.

Any flags of 'muster host' that follow -- become HOST_FLAGS in /etc/muster/host.env.
With -- --login-node, users can log in on this machine, but it runs no jobs.
You can repeat the command. It does not restart a running agent.`,
		Example: `  muster setup host
  muster setup host pool.invitation -- --label partition=gpu
  muster setup host -- --login-node
  muster setup host --dry-run -- --label partition=gpu --check 'nvidia-smi -L'`,
	}, r.setUp)
}

func (r *hostRun) setUp() error {
	wanted, err := r.wanted()
	if err != nil {
		return err
	}
	if r.dryRun {
		r.reportDryRun(hostConfig, wanted)
		return nil
	}
	if err := r.checkInstalled(hostConfig); err != nil {
		return err
	}
	config, err := r.readEnvFile(hostConfig)
	if err != nil {
		return err
	}
	access := admin.AgentAccess(r.path(hostStateDir), false)
	_, err = os.Stat(access.TokenFile)
	hasToken := err == nil
	current := map[string]string{flagsVariable: assignedFlags(config)}
	r.findUntried(current, hasToken)
	changes := changesOf(current, wanted)
	if err := r.permit(hostConfig, changes); err != nil {
		return err
	}
	if err := r.logIn(access, hasToken); err != nil {
		return err
	}
	if len(changes) > 0 {
		if err := r.replace(hostConfig, config.with(changes[0].setting), func(string) error { return nil }); err != nil {
			return err
		}
	}
	r.report(hostConfig, changes)
	wasRunning, err := r.start(changes)
	if err != nil {
		return err
	}
	r.suggestNext(wasRunning, len(changes) > 0)
	return nil
}

// wanted returns the assignment of flagsVariable, or nothing if the command line has no "--".
func (r *hostRun) wanted() ([]setting, error) {
	agent, check := serve.HostFlags()
	r.agent = agent
	if _, err := r.serviceFlags(r.agent, "login", "state-dir"); err != nil {
		return nil, err
	}
	if strings.ContainsFunc(strings.Join(r.serviceArgs, ""), unicode.IsControl) {
		return nil, parse.Usagef("after --: a value contains a line break or another control character; put a long --check into a script")
	}
	if err := check(); err != nil {
		return nil, err
	}
	if r.cmd.ArgsLenAtDash() < 0 {
		return nil, nil
	}
	return []setting{{flagsVariable, quoteForSystemd(r.serviceArgs)}}, nil
}

// assignedFlags returns the value of flagsVariable as this command would write it, so that the same
// flags in another spelling are not a change.
func assignedFlags(config envFile) string {
	found, _ := config.lookUp(flagsVariable)
	return quoteForSystemd(splitAsSystemd(found.value))
}

// logIn ensures that the agent has a token which the cluster accepts. The agent could redeem an
// invitation itself, but its errors would then appear only in the journal.
func (r *hostRun) logIn(access client.Config, hasToken bool) error {
	invitation, err := r.invitation()
	if err != nil {
		return err
	}
	if !hasToken && invitation == "" {
		return fmt.Errorf("this host has no invitation: copy one to %s, or pass it in a file; "+
			"to create one, run on a server: muster access add pool --role host --uses N", defaultInvitation)
	}
	ctx, cancel := context.WithTimeout(r.cmd.Context(), r.c.Timeout)
	defer cancel()
	if hasToken {
		name, err := r.identity(ctx, access)
		if err == nil {
			r.did("Kept the token of %s.", name)
			return r.deleteInvitation()
		}
		isRejected := client.Denied(err) || client.Unrecognized(err)
		if !isRejected || invitation == "" {
			return fmt.Errorf("cannot use the token in %s: %w", access.TokenFile, err)
		}
	}
	if err := atomicfile.Mkdir(filepath.Dir(access.TokenFile)); err != nil {
		return err
	}
	name := cmp.Or(r.agent.Flag("machine").Value.String(), r.hostname)
	answer, err := admin.LogIn(ctx, r.c, "-", strings.NewReader(invitation), name, access.TokenFile)
	if err != nil {
		return err
	}
	r.hasNewToken = true
	r.did("Logged in as %s.", answer.GetName())
	if answer.GetGrant().GetRole() != musterv1.Grant_ROLE_HOST {
		r.c.Warn("the invitation was not created with --role host; revoke it, and repeat this command with the invitation of a host")
	}
	if r.isLoginNode() && !answer.GetGrant().GetLogins() {
		invited, _, _ := strings.Cut(answer.GetName(), "/") // All machines of one invitation share the right.
		r.c.Warn("users cannot log in here, since " + invited + " lacks that right; grant it with the flag --logins of 'muster access add'")
	}
	return r.deleteInvitation()
}

func (r *hostRun) isLoginNode() bool { return r.agent.Flag("login-node").Value.String() == "true" }

// invitation returns the text of the caller's invitation, or "" if there is none.
func (r *hostRun) invitation() (string, error) {
	if r.source != "" {
		return r.readSource("invitation")
	}
	text, err := smallfile.Read(r.path(defaultInvitation))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return text, err
}

func (r *hostRun) identity(ctx context.Context, access client.Config) (string, error) {
	muster, err := r.c.NewClient(access)
	if err != nil {
		return "", err
	}
	defer muster.Close()
	answer, err := muster.Cluster().WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	return answer.GetName(), err
}

// deleteInvitation deletes the default invitation, with which other machines could still join.
func (r *hostRun) deleteInvitation() error {
	source, _ := filepath.Abs(cmp.Or(r.source, r.path(defaultInvitation))) // An error keeps the file.
	if source != r.path(defaultInvitation) || !r.has(defaultInvitation) {
		return nil
	}
	if err := os.Remove(r.path(defaultInvitation)); err != nil {
		return err
	}
	r.did("Deleted %s.", defaultInvitation)
	return nil
}

func (r *hostRun) suggestNext(wasRunning, hasNewFlags bool) {
	switch {
	case wasRunning && hasNewFlags:
		r.suggest("Apply the changes, which keeps the jobs running: systemctl restart %s", r.unit)
	case wasRunning && r.hasNewToken:
		r.suggest("Make the agent use its new token: systemctl reload %s", r.unit)
	case r.isLoginNode():
		r.suggest("As a member of a group that 'muster access group' lists, check the login: muster whoami")
	default:
		r.suggest("On a server, list the hosts: muster hosts")
		// Without --cwd, the job would start in root's home directory, which its user cannot enter.
		r.suggest("On a server, run a job: muster submit --cwd /tmp --wait -- hostname")
	}
}
