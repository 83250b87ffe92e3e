package admin

import (
	"context"
	"fmt"
	"html"
	"net/url"
	"os"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/input"
	"muster/transport/tlsconf"
)

func NewUI(c *base.Globals) *cobra.Command {
	printOnly := false
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the console in a browser",
		Long: fmt.Sprintf(`Open the web console in a browser, and print the link to it. The link logs one browser in with your
identity, and is valid for %.0f minutes.

The browser shows a certificate warning, unless the servers were started with a --tls-cert that it
trusts.`, fsm.TicketTime.Minutes()),
		Example: "  muster ui\n  muster ui --print",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var link string
			err := c.WithClient(cmd, func(muster *client.Client) (err error) {
				ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
				defer cancel()
				link, err = consoleLink(ctx, muster)
				return err
			})
			if err != nil {
				return err
			}
			if !printOnly && !openBrowser(link) {
				fmt.Fprintln(cmd.ErrOrStderr(), "Open this link in a browser:")
			}
			return c.Printer(cmd).Value(map[string]string{"url": link}, func(t *render.Buffer) { t.Line("%s", link) })
		},
	}
	flagdef.Bool(cmd, &printOnly, "print", false, "print the link without opening a browser")
	return cmd
}

// consoleLink returns the URL of the console with a ticket, a token that logs one browser in. The
// ticket is in the URL's fragment, so that no server logs it.
func consoleLink(ctx context.Context, muster *client.Client) (string, error) {
	status, err := muster.Cluster().Status(ctx, &musterv1.StatusRequest{Local: true})
	if err != nil {
		return "", err
	}
	link := url.URL{Scheme: "http", Host: muster.Connected(), Path: "/"}
	if status.GetCaller() == "" { // The caller has no credential, so the cluster is open.
		return link.String(), nil
	}
	ticket := tlsconf.NewToken(tlsconf.KindBrowser, "")
	answer, err := muster.Cluster().OpenBrowser(ctx, &musterv1.OpenBrowserRequest{Hash: ticket.Hash(), Ticket: true})
	ticket.Fingerprint = answer.GetFingerprint()
	link.Scheme = "https"
	link.Fragment = "/login/" + ticket.Text()
	return link.String(), err
}

// openBrowser reports whether it has started a browser. It passes the link in a private file,
// since other users can read the arguments of a process.
func openBrowser(link string) bool {
	program := "open"
	if runtime.GOOS != "darwin" {
		program = "xdg-open"
		if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
			return false
		}
	}
	page := input.ConfigPath("console.html")
	if page == "" {
		return false
	}
	redirect := `<meta http-equiv="refresh" content="0;url=` + html.EscapeString(link) + `">`
	if err := tlsconf.WritePrivate(page, redirect); err != nil {
		return false
	}
	return exec.Command(program, page).Start() == nil // the browser outlives this process
}
