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

const anywayUsage = "proceed even if some clients would lose access"

func NewSecret(c *base.Globals) *cobra.Command {
	return base.Group("secret", "Create and rotate the cluster's secret", newSecretNew(c), newSecretRotate(c), newSecretRetire(c),
		newSecretWebhook(c))
}

func newSecretNew(c *base.Globals) *cobra.Command {
	var path string
	cmd := &cobra.Command{
		Use:   "new",
		Short: "Print a new secret, or add one to a file",
		Long: `Print a new secret, or add one to a file.

To rotate a cluster's secret, add a new secret to the secret file on one node, and copy that file to
the other nodes. Then run 'muster secret rotate', followed by 'muster secret retire'.`,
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
	flagdef.Path(cmd, &path, "add", "", "secret file to append the new secret to")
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
		Short: "Switch to the most recently added secret",
		Long: `Switch to the most recently added secret. All nodes must already have it. Hosts and logged-in
clients learn about the new secret the next time they connect. 'muster status' lists the ones that
have not connected yet.`,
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
		Use: "retire", Short: "Invalidate the old secret after a rotation", Example: "  muster secret retire", Args: cobra.NoArgs,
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
		Long: `Secure a cluster that was started with --insecure, without stopping its jobs:

  1. Run 'muster secret new > secret', and copy the file into each node's data directory.
     Restart the nodes one at a time without --insecure.
  2. Run 'muster access add' with --secret-file to invite hosts and users. Kill each agent, and
     start it again with --login. Its programs keep running. 'muster status' lists the clients
     that do not have an identity yet.
  3. Run this command. From then on, nodes reject unencrypted connections and ignore --insecure.`,
		Example: "  muster cluster secure",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Secure, req, func(t *render.Buffer, a *musterv1.SecureResponse) {
				t.Line("The cluster is %s.", render.SecurityText(a.GetSecurity()))
			})
		},
	}
	flagdef.Bool(cmd, &req.Anyway, "anyway", false, anywayUsage)
	flagdef.Bool(cmd, &req.Off, "off", false, "make the cluster insecure again; requires the secret")
	return cmd
}
