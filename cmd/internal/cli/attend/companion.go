package attend

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// companionDelay spares a short job the second connection. A stopped caller keeps its own longer.
	companionDelay = 2 * time.Second
	// deathPatience lets the report of a death outlast an election.
	deathPatience = 15 * time.Second
)

// startCompanion starts `muster attend` with the caller's credential. Without that process, only a
// caller that is stopped for over a minute loses its lease, so a failure is no error.
func startCompanion(c *base.Globals, id []byte) (dismiss func()) {
	args := []string{"muster", "--timeout=" + c.Timeout.String(), "attend", hex.EncodeToString(id)}
	for flag, value := range map[string]string{
		"servers": c.Servers, "secret-file": c.Access.SecretFile, "cert": c.Access.CertFile, "key": c.Access.KeyFile, "ca": c.Access.CAFile,
	} {
		if value != "" {
			args = append(args, "--"+flag+"="+value)
		}
	}
	if c.Access.Insecure {
		args = append(args, "--insecure")
	}
	self, _ := os.Executable() // Start fails without it
	companion := &exec.Cmd{Path: self, Args: args, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	_, err := companion.StdinPipe() // stays open until Wait
	if err == nil {
		err = companion.Start()
	}
	if err != nil {
		return func() {}
	}
	return func() {
		_ = companion.Process.Kill()
		_ = companion.Wait()
	}
}

// NewCompanion returns the hidden command that holds a lease until its input ends.
func NewCompanion(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:     "attend LEASE",
		Short:   "Hold the lease for a client that may be suspended (for shell, salloc and srun only)",
		Example: "  muster attend 000102030405060708090a0b0c0d0e0f",
		Hidden:  true,
		Args:    base.ExactArgs("the id of a lease"),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := hex.DecodeString(args[0])
			if err != nil {
				return fmt.Errorf("the id of the lease: %w", err)
			}
			died := make(chan struct{})
			go func() {
				defer close(died)
				_, _ = io.Copy(io.Discard, cmd.InOrStdin())
			}()
			select {
			case <-died:
			case <-time.After(companionDelay):
			}
			return c.Connect(func(cluster *client.Cluster) error {
				held, hangUp := context.WithCancel(cmd.Context())
				defer hangUp()
				l := &Lease{cluster: cluster, id: id, hangUp: hangUp}
				go l.hold(held, func(string) {})
				select {
				case <-died:
					l.end(musterv1.AttendRequest_END_KILLED, deathPatience)
				case <-held.Done():
				}
				return nil
			})
		},
	}
}
