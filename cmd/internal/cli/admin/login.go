package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/input"
	"muster/transport/tlsconf"
)

func NewLogin(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "login INVITATION|FILE|-",
		Short: "Log in with an invitation",
		Long: `Log in with an invitation from 'muster access add'. The command generates a token and stores it,
together with the server addresses, in ~/.config/muster/logins. Later commands use the most recent
login by default.`,
		Example: "  muster login ann.invitation",
		Args:    flagdef.Arguments(parse.ReadPath, base.ExactArgs("one invitation, its file, or -")),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := client.LoginsPath()
			if path == "" {
				return errors.New("cannot keep a login: there is no home directory; set HOME")
			}
			if input.ConfigHome.IsRelative(path) { // that file would hide a login that is stored elsewhere
				return fmt.Errorf("cannot keep a login: XDG_CONFIG_HOME is relative; set it to an absolute path, or move %s to ~/.config/muster", path)
			}
			ctx, stop := c.IfTimeoutGiven(cmd.Context(), cmd) // The default timeout is too short for pasting.
			defer stop()
			invitation, err := readInvitation(ctx, args[0], cmd.InOrStdin())
			if err != nil {
				return err
			}
			machine, _ := os.Hostname()
			ctx, cancel := context.WithTimeout(ctx, c.Timeout)
			defer cancel()
			answer, err := redeem(ctx, c, invitation, machine, path)
			if err != nil {
				return err
			}
			return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
				t.Line("You are %s, %s.", answer.GetName(), fsm.GrantText(answer.GetGrant()))
			})
		},
	}
}

var notInName = regexp.MustCompile(`[^A-Za-z0-9._-]`)

// LogIn redeems the invitation in arg, which may also be a file name, or "-" for in. It adds the
// new token to the file of logins at path.
func LogIn(ctx context.Context, c *base.Globals, arg string, in io.Reader, machine, path string) (*musterv1.TakeResponse, error) {
	invitation, err := readInvitation(ctx, arg, in)
	if err != nil {
		return nil, err
	}
	return redeem(ctx, c, invitation, machine, path)
}

// redeem creates a token, and registers it with the cluster in exchange for the invitation. It
// stores the token in the file at path, in place of earlier logins for the same servers.
func redeem(ctx context.Context, c *base.Globals, invitation client.Login, machine, path string) (*musterv1.TakeResponse, error) {
	muster, err := c.NewClient(client.Config{Token: invitation.Text()})
	if err != nil {
		return nil, err
	}
	defer muster.Close()
	logins, err := client.ReadLogins(path)
	if err != nil {
		return nil, err
	}
	// The token is stored before the request, so that neither a lost answer nor a full disk wastes the
	// invitation. A retry finds the token again by the invitation's hash in the file name.
	pendingFile := fmt.Sprintf("%s.%.4x", path, invitation.Token.Hash())
	login := client.Login{Token: tlsconf.NewToken(tlsconf.KindIdentity, invitation.Token.Fingerprint), Servers: muster.Servers()}
	if earlier, _ := client.ReadLogins(pendingFile); len(earlier) > 0 {
		login.Token = earlier[0].Token
	} else if err := client.WriteLogins(pendingFile, login); err != nil {
		return nil, fmt.Errorf("cannot keep a token: %w", err)
	}
	machine = fmt.Sprintf("%.63s", notInName.ReplaceAllString(machine, "-"))
	answer, err := muster.Cluster().Take(ctx, &musterv1.TakeRequest{TokenHash: login.Token.Hash(), Machine: machine})
	if err == nil {
		login.Token.Fingerprint = answer.GetFingerprint()
		others := slices.DeleteFunc(logins, func(l client.Login) bool { return l.Serves(login.Servers) })
		err = client.WriteLogins(path, append(others, login)...)
	}
	if err == nil || client.Denied(err) {
		_ = os.Remove(pendingFile)
	}
	return answer, err
}

func NewLogout(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "logout",
		Short: "Log out by deleting the stored token",
		Long: `Delete the token of the most recent login, or of the login for --servers. Copies of the token stay
valid until an operator revokes the identity.`,
		Example: "  muster logout",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			servers, err := c.ServerList()
			if err != nil {
				return err
			}
			logins, err := client.ReadLogins(client.LoginsPath())
			for i, l := range slices.Backward(logins) {
				if servers == nil || l.Serves(servers) {
					if err := client.WriteLogins(client.LoginsPath(), slices.Delete(logins, i, i+1)...); err != nil {
						return err
					}
					return c.Printer(cmd).Value(l.Servers, func(t *render.Buffer) { t.Line("Logged out of %s.", strings.Join(l.Servers, ",")) })
				}
			}
			return cmp.Or(err, errors.New("you are not logged in"))
		},
	}
}

func NewWhoAmI(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: "whoami", Short: "Show your identity and role", Example: "  muster whoami", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).WhoAmI, &musterv1.WhoAmIRequest{}, func(t *render.Buffer, a *musterv1.WhoAmIResponse) {
				t.Line("You are %s, %s.", render.OneLine(cmp.Or(a.GetName(), "anonymous")), fsm.GrantText(a.GetGrant()))
				if login := a.GetUnixLogin(); login != nil {
					t.Line("Host %s vouches for you, as a member of the Unix group %s.", render.OneLine(login.Machine), render.OneLine(login.Group))
				}
			})
		},
	}
}
