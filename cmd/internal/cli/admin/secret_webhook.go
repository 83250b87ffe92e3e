package admin

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	"muster/system/webhook"
	"muster/transport/tlsconf"
)

func newSecretWebhook(c *base.Globals) *cobra.Command {
	var team string
	cmd := &cobra.Command{
		Use:   "webhook URL",
		Short: "Print the key for verifying webhook signatures",
		Long: `Print the key that the webhook receiver at URL uses to verify signatures. The key is in Standard
Webhooks format. Specify the URL exactly as you did in --notify.

The key is derived from the last secret in --secret-file, MUSTER_SECRET or your own secret file, so
run this command where you can read the cluster's secret. For 'muster run', run it as the user who
runs the job. The command does not contact any server.`,
		Example: "  muster secret webhook https://ci.example.org/muster > key\n  muster secret webhook --team vision https://vision.example.org/jobs",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "" || fsm.ValidateReceiver(args[0]) != nil {
				return parse.Usagef("%.80q: specify the URL as in --notify, with http:// or https://", args[0])
			}
			secret, err := lastSecret(c.Access.SecretFile)
			if err != nil {
				return fmt.Errorf("no secret: %w; pass the cluster's secret with --secret-file; "+
					"for 'muster run', set MUSTER_SECRET to the output of 'muster secret new'", err)
			}
			key := webhook.KeyText(secret.WebhookKey(team, args[0]))
			keepPrivate(cmd.OutOrStdout())
			fmt.Fprintf(cmd.ErrOrStderr(), "muster: this key belongs to the secret %v; "+
				"'muster status' shows which secret a cluster uses\n", secret)
			return c.Printer(cmd).Value(map[string]string{"key": key}, func(t *render.Buffer) { t.Line("%s", key) })
		},
	}
	flagdef.Text(cmd, &team, "team", "", "team whose worlds post to the URL (default: worlds without a team, and the cluster itself)")
	return cmd
}

// lastSecret returns the secret that was added last. path may be empty.
func lastSecret(path string) (*tlsconf.Secret, error) {
	keys, _, err := tlsconf.FindKeyring(path)
	if err == nil {
		err = keys.Reload()
	}
	if err == nil && keys.Current() == nil {
		err = errors.New("there is no home directory")
	}
	return keys.Current(), err
}
