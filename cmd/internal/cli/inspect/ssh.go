package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"unicode"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/sshd"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// sshStanza is the entry for ~/.ssh/config. It passes the host name as %n, since ssh turns %h into
// lower case. A shell reads that name in single quotes, so the Host pattern excludes names with a
// single quote. The first line is empty because the user's file may lack its last newline.
const sshStanza = `
# Jobs of Muster, as JOB.muster or JOB.RANK.muster. The cluster authenticates both ends.
Host *.muster "!*'*"
    ProxyCommand %s ssh-proxy -- '%%n'
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
    Ciphers aes128-gcm@openssh.com
`

func NewSSHConfig(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "ssh-config",
		Short: "Print an SSH configuration for connecting to jobs",
		Long: `Print an SSH configuration that lets ssh, scp, sftp, rsync and editors connect to jobs. With this
configuration, the host name JOB.muster refers to rank 0 of a job, and JOB.3.muster to rank 3. The
connection uses the same permissions as 'muster exec'. It does not require an SSH key, an sshd, or a
network route to the host.

The configuration contains the path of this binary, and any servers and credential files that you
pass to this command.`,
		Example: `  muster ssh-config >> ~/.ssh/config
  muster ssh-config > jobs.conf`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			command, err := proxyCommand(c)
			if err == nil {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), sshStanza, command)
			}
			return err
		},
	}
}

// proxyCommand returns this binary and its global flags, quoted for sshStanza. The command needs
// neither PATH nor MUSTER_SERVERS, which an editor often lacks.
func proxyCommand(c *base.Globals) (string, error) {
	if _, err := c.ServerList(); err != nil {
		return "", err
	}
	self, err := exec.LookPath(os.Args[0]) // a link outlasts an upgrade, and its target may not
	if err != nil {
		self, err = os.Executable()
	}
	var words []string
	for _, file := range []struct{ flag, path string }{
		{"", self}, {"--secret-file=", c.Access.SecretFile},
		{"--cert=", c.Access.CertFile}, {"--key=", c.Access.KeyFile}, {"--ca=", c.Access.CAFile},
	} {
		if file.path != "" {
			path, absErr := filepath.Abs(file.path)
			words = append(words, file.flag+path)
			err = cmp.Or(err, absErr)
		}
	}
	if c.Servers != "" {
		words = append(words, "--servers="+c.Servers)
	}
	if c.Access.Insecure {
		words = append(words, "--insecure")
	}
	plain := regexp.MustCompile(`^[\w/.,:=-]+$`)
	for i, word := range words {
		if strings.ContainsFunc(word, unicode.IsControl) {
			return "", parse.Usagef("%.80q has a control character, which ssh cannot read: remove it", word)
		}
		if !plain.MatchString(word) {
			words[i] = "'" + strings.NewReplacer("'", `'\''`, "%", "%%").Replace(word) + "'"
		}
	}
	return strings.Join(words, " "), err
}

// NewSSHProxy returns the hidden ProxyCommand of sshStanza. Users have it in their SSH
// configurations, so its syntax must not change.
func NewSSHProxy(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: "ssh-proxy HOST", Short: "Connect ssh to a job (see ssh-config)", Hidden: true, Args: base.ExactArgs("one host"),
		Example: "  muster ssh-proxy train.3.muster",
		RunE: func(cmd *cobra.Command, args []string) error {
			began, err := proxySSH(c, cmd, args[0])
			// Under ControlPersist, ssh discards standard error, so send the error in the SSH protocol.
			if err != nil && !began && isDiscarded(cmd.ErrOrStderr()) {
				sshd.Refuse(cmd.InOrStdin(), cmd.OutOrStdout(), "muster: "+render.OneLine(err.Error()))
			}
			return err
		},
	}
}

// proxySSH connects the standard files to the SSH server beside the rank that a host names. began
// reports whether that server may have sent anything.
func proxySSH(c *base.Globals, cmd *cobra.Command, host string) (began bool, err error) {
	target := strings.Replace(strings.TrimSuffix(host, ".muster"), ".", "/", 1) // train.3.muster is train/3.
	start, err := sshStart(target)
	if err != nil {
		return false, fmt.Errorf("the host %.80q does not name a job: give JOB.muster or JOB.RANK.muster; 'muster jobs' lists yours", host)
	}
	err = c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		running, err := (&execFlags{start: start}).begin(requestCtx, cluster)
		if err != nil {
			return err
		}
		began = true
		defer running.Close()
		if !signal.Ignored(syscall.SIGHUP) { // ssh sends SIGHUP to its proxy when it exits.
			var stop context.CancelFunc
			ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
			defer stop()
		}
		// sftp keeps its connection after Ctrl-C, and a write to a dead leader also raises SIGPIPE.
		signal.Ignore(syscall.SIGINT, syscall.SIGPIPE)
		err = (&execFlags{start: start, stdin: true}).attach(ctx, cmd, running)
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil
		}
		return err
	})
	return began, err
}

// isDiscarded reports whether a writer is /dev/null.
func isDiscarded(w io.Writer) bool {
	file, _ := w.(*os.File)
	info, err := file.Stat() // it fails for nil
	null, _ := os.Stat(os.DevNull)
	return err == nil && os.SameFile(info, null)
}

// sshStart returns the request that starts an SSH server beside JOB/RANK, or rank 0 of JOB.
func sshStart(target string) (*musterv1.ExecStart, error) {
	world, rank, err := lookup.ParseTarget(target)
	return &musterv1.ExecStart{World: world, Rank: *cmp.Or(rank, new(uint32)), Ssh: true}, err
}

func NewSSHServer() *cobra.Command {
	return &cobra.Command{
		Use: "ssh-server", Short: "Serve SSH on stdin and stdout (for host agents only)", Hidden: true, Args: cobra.NoArgs,
		Example: "  muster ssh-server",
		RunE: func(*cobra.Command, []string) error {
			signal.Reset(syscall.SIGTERM) // the server handles it by itself
			return sshd.Main()
		},
	}
}
