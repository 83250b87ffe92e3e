package batch

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newSinfo(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "sinfo [OPTION…]",
		Short: "List hosts as Slurm's sinfo does",
		Long: `List hosts by partition and state, with the same options and output as Slurm's sinfo. A host's
partition is the value of its "partition" label. Hosts without that label are in the partition "all".
A * marks the default partition, which is "all" unless the cluster has the setting default-partition.

Filter hosts with -p, -n, -t, -d, -r and -R. Format the output with -N, -l, -s, -h, -S, -o and -O.
--helpformat lists the fields for -o, and --helpFormat lists the fields for -O.`,
		Example: `  muster sinfo -s
  muster sinfo -N -O NodeList,Gres,GresUsed`,
	}, syntax{options: sinfoOptions}, runSinfo)
}

func sinfoOptions() slurm.Options {
	return slices.Concat(
		slurm.Works(`p|partition= n|nodes= t|states= d|dead r|responding R|list-reasons N|Node l|long s|summarize
			h|noheader S|sort= o|format= O|Format= e|exact a|all hide local noconvert M|clusters= helpformat helpFormat`),
		slurm.Site("v|verbose federation"),
		slurm.Refused("T|reservation", "'muster hosts' shows which hosts are cordoned"),
		slurm.Refused("i|iterate=", "use 'watch sinfo'"),
		slurm.Refused("json yaml", "use 'muster hosts -o json'"),
	)
}

func runSinfo(k *call) error {
	if len(k.args) > 0 {
		return fmt.Errorf("unrecognized argument %.80q: specify hosts with -n, or partitions with -p", k.args[0])
	}
	if k.given.Has("json") {
		return errNoJSON
	}
	if err := k.checkQuery(); err != nil {
		return err
	}
	if k.asksForFields() {
		return hostFields(slurm.DefaultPartition).printHelp(k)
	}
	hosts, defaultPartition, err := k.readHosts()
	if err != nil {
		return err
	}
	return printHosts(k, k.cmd.OutOrStdout(), hosts, defaultPartition)
}

// readHosts returns all hosts, with gpu9 before gpu10, and the partition of jobs that name none.
func (k *call) readHosts() (hosts hostGroup, defaultPartition string, _ error) {
	err := k.Cluster(k.cmd, func(ctx context.Context, cluster *client.Cluster) error {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{})
		if err != nil {
			return err
		}
		hosts = answer.Hosts
		status, err := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
		defaultPartition = cmp.Or(status.GetState().GetSettings().GetDefaultPartition(), slurm.DefaultPartition)
		return err
	})
	slices.SortFunc(hosts, func(a, b *musterv1.HostView) int { return compareHostNames(a.Name, b.Name) })
	return hosts, defaultPartition, err
}

// compareHostNames orders names by their stem, and then by their final number.
func compareHostNames(a, b string) int {
	const digits = "0123456789"
	return cmp.Or(cmp.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits)), len(a)-len(b), cmp.Compare(a, b))
}

// printHosts prints a line for each group of selected hosts that are alike in all columns.
func printHosts(k *call, out io.Writer, hosts hostGroup, defaultPartition string) error {
	fields := hostFields(defaultPartition)
	format, order := standardHostFormat(k.given, hosts)
	l, err := fields.parseLayout(k, format)
	if err != nil {
		return err
	}
	compare, _, err := fields.parseOrder(cmp.Or(k.given.Value("sort"), k.variable("SORT"), order))
	if err != nil {
		return err
	}
	selected, err := selectHosts(k.given, hosts)
	if err != nil {
		return err
	}
	groups := groupHosts(selected, func(h hostGroup) string {
		var key []string
		if k.given.Has("Node") {
			key = append(key, h[0].Name)
		}
		for _, c := range l.columns {
			if !c.has(isSum) {
				key = append(key, c.value(h))
			}
		}
		return strings.Join(key, "\x00")
	})
	slices.SortStableFunc(groups, compare)
	if k.given.Has("long") && !k.given.Has("noheader") {
		fmt.Fprintln(out, time.Now().Format(time.ANSIC))
	}
	return l.print(out, slices.Values(groups), !k.given.Has("noheader"))
}

// standardHostFormat returns Slurm's default format and sort order for the given options. #N and #P
// stand for the columns of nodes and partitions, which grow with their longest name.
func standardHostFormat(given slurm.Settings, hosts hostGroup) (format, order string) {
	const minWidth = 9
	nodeWidth, partitionWidth := minWidth, minWidth
	for i, h := range hosts {
		nodeWidth = max(nodeWidth, len(h.Name)+1)
		partitionWidth = max(partitionWidth, len(hosts[i:].partition())+1) // the partition of host i
	}
	widths := strings.NewReplacer("#N", fmt.Sprint(min(nodeWidth, maxWidth), "N"), "#P", fmt.Sprint(min(partitionWidth, maxWidth), "P"))
	order = "P,t"
	switch isLong := given.Has("long"); {
	case given.Has("summarize"):
		format = "%#P %.5a %.10l %.16F %N"
	case given.Has("Node") && isLong:
		format = "%#N %.6D %.#P %.11T %4c %.8z %.6m %.8d %.6w %.8f %20E"
	case given.Has("Node"):
		format = "%#N %.6D %.#P %6t"
	case given.Has("list-reasons") && isLong:
		format = "%20E %12U %19H %6t %N"
	case given.Has("list-reasons"):
		format = "%20E %9u %19H %N"
	case isLong:
		format = "%#P %.5a %.10l %.10s %.4r %.8h %.10g %.6D %.11T %N"
	default:
		format = "%#P %.5a %.10l %.6D %.6t %N"
	}
	if given.Has("Node") {
		order = "N"
	}
	return widths.Replace(format), order
}

func selectHosts(given slurm.Settings, hosts hostGroup) (selected hostGroup, err error) {
	var names []string
	if given.Has("nodes") {
		names, err = slurm.ExpandHosts(given.Value("nodes"))
		if err != nil {
			return nil, err
		}
	}
	var states []hostState
	for _, name := range itemsOf(given, "states") {
		meant, ok := hostStateFilters()[strings.ToLower(name)]
		if !ok {
			known := slices.Sorted(maps.Keys(hostStateFilters()))
			return nil, fmt.Errorf("%w: %.80q; use one of %s", slurm.ErrNodeState, name, strings.Join(known, " "))
		}
		states = append(states, meant...)
	}
	partitions := itemsOf(given, "partition")
	for i, h := range hosts {
		state := hosts[i:].state() // a group reports the state of its first host
		switch {                   // each case rejects the host
		case !accepts(names, h.Name), !accepts(partitions, hosts[i:].partition()):
		case given.Has("states") && !slices.Contains(states, state):
		case given.Has("dead") && state != hostDown, given.Has("responding") && state == hostDown:
		case given.Has("list-reasons") && state.isOpen():
		default:
			selected = append(selected, h)
		}
	}
	return selected, nil
}

// groupHosts joins the hosts that have the same key. It keeps their order.
func groupHosts(hosts hostGroup, keyOf func(hostGroup) string) (groups []hostGroup) {
	positions := map[string]int{}
	for i, h := range hosts {
		key := keyOf(hosts[i : i+1])
		if _, ok := positions[key]; !ok {
			positions[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[positions[key]] = append(groups[positions[key]], h)
	}
	return groups
}
