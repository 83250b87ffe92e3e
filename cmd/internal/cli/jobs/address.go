package jobs

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewAddress(c *base.Globals) *cobra.Command {
	var job string
	var withPort bool
	cmd := &cobra.Command{
		Use:   "address ROLE[/REPLICA]",
		Short: "Print the address of a role in a job",
		Long: `Wait until a replica of a role is running, and print the address of its rank 0. The default is
replica 0. A restart may move the replica to another host, so look up the address again if a
connection breaks.

The command waits indefinitely unless you specify --timeout. The exit code is 1 if the replica will
never run again, and 4 if the timeout expires.`,
		Example: "  muster address trainer\n  muster address trainer --job rl\n  muster address rollout/3 --job rl --port",
		Args:    base.ExactArgs("a role or ROLE/REPLICA"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := parseReplica(args[0])
			if err != nil {
				return err
			}
			req.Job = cmp.Or(job, os.Getenv("MUSTER_JOB"))
			if req.Job == "" {
				return parse.Usagef("give --job: MUSTER_JOB is set only inside a job")
			}
			if err := lookup.NamesOrNumbers(cmd, []string{req.Job}); err != nil {
				return err
			}
			return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
				req.Job, err = lookup.CurrentName(requestCtx, cluster, req.Job)
				if err != nil {
					return err
				}
				answer, err := cluster.RoleAddress(requestCtx, req)
				if lookup.IsNotFound(err) { // a job that is a single world gets a better error
					return cmp.Or(refuseSingleWorld(requestCtx, cluster, req.Job, "find a role of", "'muster world get' shows its address"), err)
				}
				if err == nil && answer.GetAddress() == "" { // The replica does not run yet.
					answer, err = cluster.WaitAddress(ctx, req.Job, req.Role, req.Replica)
				}
				if err != nil {
					return err
				}
				return printAddress(c.Printer(cmd), answer, withPort)
			})
		},
	}
	flagdef.Text(cmd, &job, "job", "", "name or number of the job (default: MUSTER_JOB)")
	flagdef.Bool(cmd, &withPort, "port", false, "print ADDRESS:PORT, with the MASTER_PORT of the replica")
	return cmd
}

// printAddress prints ADDRESS or ADDRESS:PORT.
func printAddress(p render.Printer, answer *musterv1.RoleAddressResponse, withPort bool) error {
	text := answer.GetAddress()
	if withPort {
		text = net.JoinHostPort(text, fmt.Sprint(answer.GetPort()))
	}
	return p.Message(answer, func(t *render.Buffer) { t.Line("%s", render.OneLine(text)) })
}

// parseReplica parses ROLE or ROLE/REPLICA.
func parseReplica(arg string) (*musterv1.RoleAddressRequest, error) {
	role, number, numbered := strings.Cut(arg, "/")
	replica, err := strconv.ParseUint(number, 10, 32)
	hasBadNumber := numbered && err != nil
	if role == "" || hasBadNumber {
		return nil, parse.Usagef("%q is not a replica: specify a role, or a role and a number, such as rollout/3", arg)
	}
	return &musterv1.RoleAddressRequest{Role: role, Replica: uint32(replica)}, nil
}
