package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
)

func NewHealth(c *base.Globals) *cobra.Command {
	ready := false
	cmd := &cobra.Command{
		Use:   "health [HOST:PORT]",
		Short: "Check that a server responds",
		Long: "Check that a server responds. The default server is " + base.DefaultServer + `. The exit code is 0
if the check passes, and 1 if it fails. No credential is required.

A supervisor can restart a server that fails this check. It should not restart a server that fails
only with --ready, because that also happens when the other servers are down.`,
		Example: "  muster health\n  muster health --ready 127.0.0.1:7381",
		Args:    flagdef.Arguments(parse.ReadServer, cobra.MaximumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			address := cmp.Or(cmp.Or(args...), base.DefaultServer) // args has at most one element.
			path := "/healthz"
			if _, _, err := net.SplitHostPort(address); err != nil || cmd.Flags().Changed("servers") {
				return parse.Usagef("specify the host:port of one server as the argument")
			}
			if ready {
				path = "/readyz"
			}
			if err := probeServer(cmd.Context(), address, path, c.Timeout); err != nil {
				return base.WithCode(base.ExitFailed, err) // A Docker health check must exit with 0 or 1.
			}
			return c.Printer(cmd).Value(map[string]bool{"ok": true}, func(t *render.Buffer) { t.Line("ok") })
		},
	}
	flagdef.Bool(cmd, &ready, "ready", false, "also require that the server is a cluster member and knows the leader")
	return cmd
}

func probeServer(ctx context.Context, address, path string, timeout time.Duration) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}
	direct := &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}} // without a proxy
	response, err := direct.Do(req)
	if err != nil {
		return fmt.Errorf("%s does not respond: %w", address, errors.Unwrap(err))
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s is not ready: status %d; see 'muster status'", address, response.StatusCode)
	}
	return nil
}
