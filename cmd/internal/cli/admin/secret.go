package admin

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

const anywayUsage = "proceed although callers are cut off"

func NewSecret(c *base.Globals) *cobra.Command {
	return base.Group("secret", "Create and replace the cluster's secret", newSecretNew(c), newSecretRotate(c), newSecretRetire(c),
		newSecretWebhook(c))
}

func newSecretNew(c *base.Globals) *cobra.Command {
	var path string
	cmd := &cobra.Command{
		Use:   "new",
		Short: "Print a new secret, or add one to a file",
		Long: `Print a new secret, or add one to a file. To replace the secret of a cluster, add one to the file of
a node and copy the file to the others. Then run 'muster secret rotate' and 'muster secret retire'.`,
		Example: "  muster secret new > secret\n  muster secret new --add secret",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			secret := tlsconf.NewSecret()
			if path == "" {
				keepPrivate(cmd.OutOrStdout())
				return c.Printer(cmd).Line("%s", secret.Text())
			}
			if err := addSecret(path, secret); err != nil {
				return err
			}
			return c.Printer(cmd).Line("Added the secret %v. Copy %s to the other nodes, then run 'muster secret rotate'.", secret, path)
		},
	}
	flagdef.Path(cmd, &path, "add", "", "file of a node's secret, to which the new one is appended")
	return cmd
}

// addSecret appends a secret to the file at path. It writes in place, so the file keeps its owner.
func addSecret(path string, secret *tlsconf.Secret) error {
	text, err := tlsconf.ReadPrivate(path)
	if err != nil {
		return err
	}
	if _, err := tlsconf.ParseSecrets(text); err != nil {
		return fmt.Errorf("cannot use %s: %w", path, err)
	}
	if strings.ContainsRune(text, 0) {
		return fmt.Errorf("cannot add to %s: it is in UTF-16; save it as UTF-8", path)
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	endOfLastLine := len(strings.TrimSuffix(text, "\n")) // The file may lack its last newline.
	_, err = file.WriteAt([]byte("\n"+secret.Text()+"\n"), int64(endOfLastLine))
	return errors.Join(err, file.Sync(), file.Close())
}

func newSecretRotate(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate",
		Short: "Begin to use the secret that was added last",
		Long: "Begin to use the secret that was added last. All nodes must have it. Hosts and logins learn it when\n" +
			"they next connect; 'muster status' lists those that have not.",
		Example: "  muster secret rotate",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Rotate, &musterv1.RotateRequest{}, func(t *render.Buffer, a *musterv1.RotateResponse) {
				t.Line("The cluster uses the secret %s. The old one is valid until 'muster secret retire'.",
					tlsconf.Short(a.GetSecurity().GetFingerprint()))
			})
		},
	}
}

func newSecretRetire(c *base.Globals) *cobra.Command {
	req := &musterv1.RetireRequest{}
	cmd := &cobra.Command{
		Use: "retire", Short: "End the secret from before a rotation", Example: "  muster secret retire", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Retire, req, func(t *render.Buffer, a *musterv1.RetireResponse) {
				t.Line("Only the secret %s is valid. Delete the lines above it from the file on each node, and save the state again.",
					tlsconf.Short(a.GetSecurity().GetFingerprint()))
			})
		},
	}
	flagdef.Bool(cmd, &req.Anyway, "anyway", false, anywayUsage)
	return cmd
}

func newClusterSecure(c *base.Globals) *cobra.Command {
	req := &musterv1.SecureRequest{}
	cmd := &cobra.Command{
		Use:   "secure",
		Short: "Secure a cluster that was started with --insecure",
		Long: `Secure a cluster that was started with --insecure, while its jobs run:

  1. Run 'muster secret new > secret', and copy the file into the data directory of each node.
     Restart the nodes one by one without --insecure.
  2. Run 'muster access add' for hosts and people, with --secret-file. Kill each agent, and start it
     with --login; its programs keep running. 'muster status' lists callers without an identity.
  3. Run this command. From then on, nodes refuse plain connections and ignore --insecure.`,
		Example: "  muster cluster secure",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Secure, req, func(t *render.Buffer, a *musterv1.SecureResponse) {
				t.Line("The cluster is %s.", render.SecurityText(a.GetSecurity()))
			})
		},
	}
	flagdef.Bool(cmd, &req.Anyway, "anyway", false, anywayUsage)
	flagdef.Bool(cmd, &req.Off, "off", false, "open the cluster again; needs the secret")
	return cmd
}
