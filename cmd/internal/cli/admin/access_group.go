package admin

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newAccessGroup(c *base.Globals) *cobra.Command {
	req := &musterv1.SetGroupRuleRequest{}
	var role string
	cmd := &cobra.Command{
		Use:   "group [GROUP]",
		Short: "Let the members of a Unix group log in without an invitation",
		Long: `Let the members of a Unix group use the cluster without an invitation, from each host that may vouch
for its users: see --logins of 'muster access add'. Without GROUP, list the rules.

A user's first command creates an identity with the user's name, and the role and team of the rule.
If several rules match, the oldest wins. A changed rule does not change existing identities, and
refuses those that have another team or a higher role.`,
		Example: `  muster access group research --role user --team lab
  muster access group research --remove
  muster access group`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			setsRule := cmd.Flags().Changed("role") || cmd.Flags().Changed("team")
			if len(args) == 0 && !setsRule && !req.Remove {
				return base.Request(c, cmd, listGroupRules, &musterv1.ListRequest{}, render.GroupRules)
			}
			req.Role = roleNamed(role)
			hasRole := req.Role == musterv1.Grant_ROLE_USER || req.Role == musterv1.Grant_ROLE_OPERATOR
			switch {
			case len(args) == 0 || args[0] == "":
				return parse.Usagef("specify the name of a Unix group")
			case req.Remove && setsRule:
				return parse.Usagef("specify either --remove, or --role and --team")
			case !req.Remove && !hasRole:
				return parse.Usagef("--role %q: give user or operator", role)
			case !req.Remove && req.Team == "":
				return parse.Usagef("a group rule needs a team; specify one with --team")
			}
			req.Group = args[0]
			return base.Request(c, cmd, (*client.Cluster).SetGroupRule, req, func(t *render.Buffer, _ *musterv1.SetGroupRuleResponse) {
				if req.Remove {
					t.Line("The members of the Unix group %s can no longer log in through it. Their identities remain.", req.Group)
					return
				}
				grant := &musterv1.Grant{Role: req.Role, Team: req.Team}
				t.Line("Each member of the Unix group %s can now log in as %s, on hosts that have the cluster's secret or --logins.",
					req.Group, fsm.GrantText(grant))
			})
		},
	}
	flagdef.Choice(cmd, &role, "role", "", "role of the group's members: user or operator")
	flagdef.Text(cmd, &req.Team, "team", "", "team that the group's members belong to")
	flagdef.Bool(cmd, &req.Remove, "remove", false, "remove the group's rule, which ends its logins immediately")
	return cmd
}

// listGroupRules returns only the rules and the bars of a listing.
func listGroupRules(cluster *client.Cluster, ctx context.Context, req *musterv1.ListRequest) (*musterv1.ListResponse, error) {
	list, err := cluster.Identities(ctx, req)
	if err == nil {
		list.Identities = nil
	}
	return list, err
}

// roleNamed returns the role that --role names; ROLE_UNSPECIFIED if there is none.
func roleNamed(name string) musterv1.Grant_Role {
	return musterv1.Grant_Role(musterv1.Grant_Role_value["ROLE_"+strings.ToUpper(name)])
}
