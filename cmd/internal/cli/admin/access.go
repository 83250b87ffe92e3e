package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

func NewAccess(c *base.Globals) *cobra.Command {
	return base.Group("access", "Manage the identities of users, hosts and programs",
		newAccessAdd(c), newAccessGroup(c), newAccessList(c), newAccessRevoke(c), newAccessCA(c))
}

func newAccessAdd(c *base.Globals) *cobra.Command {
	req := &musterv1.InviteRequest{Grant: &musterv1.Grant{}}
	var role string
	var ttl time.Duration
	var lasting bool
	cmd := &cobra.Command{
		Use:   "add NAME --role ROLE",
		Short: "Invite a user, a program, or one or more hosts",
		Long: `Invite a user, a program, or one or more hosts. The command prints only the invitation to stdout.
The invitation is valid for one day. If the identity NAME already exists, its role changes
immediately, and its token stays valid until it logs in again.

  operator  creates and stops worlds, manages hosts, invites others, and has the rights of all roles below
  user      creates worlds, changes its own worlds, and has the rights of a reader
  reader    reads worlds and hosts, and can also read metrics if it is not in a team
  host      joins the pool and runs ranks
  proc      joins worlds through the SDK

With --team, the role applies only to that team's worlds and hosts. NAME can be an email address.

With --unix-user, root agents run the identity's programs as that Unix user. Only an administrator
(an operator without a team) can set the Unix user, or re-invite an identity that has one. Changing
the Unix user invalidates the identity's current token.

With --logins, a host vouches for the members of the Unix groups in 'muster access group'. Only an
administrator can grant --logins, or re-invite an identity that has it.`,
		Example: `  muster access add ann --role reader
  muster access add bob@example.org --role user --team vision --unix-user bob
  muster access add gpu --role host --uses 100 > gpu.invitation
  muster access add prometheus --role reader --lasting > prometheus.token`,
		Args: base.ExactArgs("one name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			req.TtlNs = int64(ttl)
			req.Grant.Role = roleNamed(role)
			if req.Grant.Role == musterv1.Grant_ROLE_UNSPECIFIED {
				return parse.Usagef("--role %q: give operator, user, reader, host or proc", role)
			}
			setsUser := req.Grant.UnixUser != "" && !req.NoUnixUser
			if cmd.Flags().Changed("unix-user") && !setsUser {
				return parse.Usagef("specify either --unix-user with a name, or --no-unix-user")
			}
			if cmd.Flags().Changed("logins") && !req.Grant.Logins { // --logins=false must not keep the right
				req.NoLogins = true
			}
			token, err := addCredential(req, lasting)
			if err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return invite(ctx, c, cmd, cluster, req, token)
			})
		},
	}
	flagdef.Choice(cmd, &role, "role", "", "role of the identity: operator, user, reader, host or proc")
	flagdef.Text(cmd, &req.Grant.UnixUser, "unix-user", "",
		"Unix user that the identity's programs run as (default: unchanged; none for a new identity)")
	flagdef.Bool(cmd, &req.NoUnixUser, "no-unix-user", false,
		"remove the identity's Unix user; its existing worlds keep running as that user")
	flagdef.Bool(cmd, &req.Grant.Logins, "logins", false,
		"let the host vouch for its Unix users, for the role host (default: unchanged; off for a new identity)")
	flagdef.Bool(cmd, &req.NoLogins, "no-logins", false, "withdraw --logins, which immediately ends the logins from the host")
	flagdef.Text(cmd, &req.Grant.Team, "team", "", "team that the identity belongs to (default: your team)")
	flagdef.Text(cmd, &req.Grant.World, "world", "", "name of the only world that the identity can join, for the role proc")
	flagdef.Duration(cmd, &ttl, "ttl", 0,
		"lifetime of the identity, in wall-clock time (default: unchanged, or unlimited for a new identity)")
	flagdef.Uint32(cmd, &req.Uses, "uses", 1,
		"number of machines that can use the invitation; each machine gets the identity NAME/MACHINE")
	flagdef.Bool(cmd, &lasting, "lasting", false,
		"print a token for MUSTER_TOKEN instead of an invitation, for clients that have no persistent disk")
	flagdef.Text(cmd, &req.Certificate, "certificate", "",
		"URI name in a client certificate, signed by --client-ca, that authenticates the identity instead of a token")
	return cmd
}

// addCredential creates the token or the invitation of an identity, and puts its hash in req. An
// identity with a certificate needs neither, and gets the zero Token.
func addCredential(req *musterv1.InviteRequest, lasting bool) (tlsconf.Token, error) {
	hasCertificate := req.Certificate != ""
	isGroup := req.Uses > 1
	var token tlsconf.Token
	switch {
	case req.Uses == 0, lasting && hasCertificate, isGroup && lasting, isGroup && hasCertificate:
		return token, parse.Usagef("specify only one of --lasting, --certificate and --uses; --uses must be at least 1")
	case lasting:
		token = tlsconf.NewToken(tlsconf.KindIdentity, "")
		req.TokenHash = token.Hash()
	case !hasCertificate:
		token = tlsconf.NewToken(tlsconf.KindInvitation, "")
		if isGroup {
			token.Kind = tlsconf.KindGroupInvitation
		}
		req.InvitationHash = token.Hash()
	}
	return token, nil
}

// invite registers an identity with the cluster, and prints its credential with instructions.
func invite(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.InviteRequest, token tlsconf.Token,
) error {
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{})
	if err != nil {
		return err
	}
	teams, _ := cluster.Teams(ctx, &musterv1.TeamsRequest{}) // only for a note
	hasNewTeam := req.Grant.Team != "" && teams != nil && isNewTeam(ctx, cluster, teams, req.Grant.Team)
	answer, err := cluster.Invite(ctx, req)
	if err != nil {
		return err
	}
	if hasNewTeam {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: note: team %s is new, and has no limits and no other members; "+
			"if the name is wrong, repeat this command with the right one\n", req.Grant.Team)
	}
	if token.Kind == "" { // The identity has a certificate instead.
		return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
			t.Line("Certificates for %s now "+
				"authenticate as %s.", req.Certificate, req.Name)
		})
	}
	token.Fingerprint = answer.GetFingerprint()
	login := client.Login{Token: token}
	for _, n := range status.GetNodes() {
		login.Servers = append(login.Servers, n.GetAddress())
	}
	text := login.Text()
	isHost := req.Grant.Role == musterv1.Grant_ROLE_HOST
	loginCommand := "muster login"
	if isHost {
		loginCommand = "muster setup host"
	}
	switch {
	case token.Kind == tlsconf.KindIdentity:
		text = token.Text()
		fmt.Fprintf(cmd.ErrOrStderr(), "The token for %s is shown only once. Pass it in MUSTER_TOKEN or MUSTER_TOKEN_FILE.\n", req.Name)
	case token.Kind == tlsconf.KindGroupInvitation:
		fmt.Fprintf(cmd.ErrOrStderr(), "Copy this invitation to a file on up to %d machines, "+
			"and run this on each within a day: %s FILE\n", req.Uses, loginCommand)
	case isHost: // Its command takes the invitation only in a file.
		fmt.Fprintf(cmd.ErrOrStderr(), "Copy this invitation to a file on the host, and run this there within a day: %s FILE\n", loginCommand)
	default:
		fmt.Fprintf(cmd.ErrOrStderr(), "Ask %s to run this once, within a day: %s INVITATION\n", req.Name, loginCommand)
	}
	keepPrivate(cmd.OutOrStdout())
	return c.Printer(cmd).Value(map[string]string{"name": req.Name, "credential": text}, func(t *render.Buffer) { t.Line("%s", text) })
}

// keepPrivate restricts out to its owner if it is an empty file, which a shell has just created for
// a credential.
func keepPrivate(out io.Writer) {
	if file, ok := out.(*os.File); ok {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
			_ = file.Chmod(0o600) // it may belong to another user
		}
	}
}

func newAccessList(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List identities", Example: "  muster access list", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Identities, &musterv1.ListRequest{}, render.Identities)
		},
	}
}

func newAccessRevoke(c *base.Globals) *cobra.Command {
	req := &musterv1.RevokeRequest{}
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke an identity",
		Long: `Revoke an identity. If NAME is an invitation for several machines, revoke all identities that were
created from it.

The sessions of a revoked identity are closed on all nodes. Its hosts are treated as lost and
removed from the pool. Its interactive jobs, from 'muster shell', salloc or srun, end. Its other jobs
keep running. The command lists both kinds of job. Its Unix user cannot log in through a group until
an administrator adds that user again with --unix-user.`,
		Example: "  muster access revoke ann",
		Args:    base.ExactArgs("one name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			var remaining remainingJobs
			revoke := func(cluster *client.Cluster, ctx context.Context, req *musterv1.RevokeRequest) (*musterv1.RevokeResponse, error) {
				answer, err := cluster.Revoke(ctx, req)
				if err == nil { // the revocation has succeeded, even if the listing fails
					remaining, _ = readRemainingJobs(ctx, cluster, req.Name)
				}
				return answer, err
			}
			return base.Request(c, cmd, revoke, req, func(t *render.Buffer, a *musterv1.RevokeResponse) {
				subject := req.Name + " is"
				if a.GetRevoked() > 1 {
					subject = fmt.Sprintf("%s and %s are", req.Name, render.Plural(a.GetRevoked()-1, "other"))
				}
				t.Line("%s revoked on %s.", subject, strings.Join(a.GetNodes(), ", "))
				if late := a.GetUnconfirmed(); len(late) > 0 {
					t.Line("No confirmation from %s. An unconfirmed node may still serve stale data to the identity until that node has a "+
						"leader again.", strings.Join(late, ", "))
				}
				for _, note := range a.GetNotes() {
					t.Line("%s", render.OneLine(note))
				}
				remaining.print(t, req.Name)
			})
		},
	}
	flagdef.Bool(cmd, &req.AllBelow, "all-below", false, "also revoke all identities that this identity invited, directly or indirectly")
	return cmd
}

func newAccessCA(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the cluster's CA certificate",
		Long: `Print the cluster's CA certificate. Other programs can use it to verify the servers, with "muster"
as the TLS server name.`,
		Example: "  muster access ca > ca.pem",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				a, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
				if a.GetAuthority() == "" {
					return cmp.Or(err, errors.New("the cluster is open, so it has no CA certificate"))
				}
				return c.Printer(cmd).Message(a, func(t *render.Buffer) { t.WriteString(a.GetAuthority()) })
			})
		},
	}
}
