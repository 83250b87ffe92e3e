package cli

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/agent"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

// Some flags have no effect in some command lines. Those succeeded in a release, so they get a
// warning and no refusal.

// warnIgnored prints such a warning.
func warnIgnored(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintf(cmd.ErrOrStderr(), "muster: warning: %s\n", fmt.Sprintf(format, args...))
}

// variableRemedies name the flags that determine variables of a rank.
var variableRemedies = map[string]string{
	"MASTER_ADDR":               "give --advertise to 'muster run' or 'muster host'",
	"MASTER_PORT":               "give --master-port",
	"CUDA_VISIBLE_DEVICES":      "omit --devices to choose them yourself",
	"TORCHELASTIC_MAX_RESTARTS": "give --restart and --max-restarts",
}

// warnOverridden warns of each variable of a program that its ranks will not get.
func warnOverridden(cmd *cobra.Command, exec *musterv1.Exec) {
	check := func(flag, name string) {
		if agent.Overrides(exec, name) {
			warnIgnored(cmd, "%s %s has no effect: Muster sets that variable for each rank; %s",
				flag, name, cmp.Or(variableRemedies[name], "use another name, or set it in a wrapper script"))
		}
	}
	for _, v := range exec.GetVariables() {
		check("--env", v.GetKey())
	}
	for _, v := range exec.GetSecrets() {
		check("--secret-env", v.GetName())
	}
}

// warnUnused warns of the flags of `muster run` that do nothing, or less than their names suggest.
func (f *runFlags) warnUnused(cmd *cobra.Command, c *cli, ownCluster bool) {
	given := cmd.Flags().Changed
	if given("timeout") {
		warnIgnored(cmd, "--timeout limits each request to the cluster, and not the job; for that, put 'timeout' before this command")
	}
	alone := ownCluster && f.heads == ""
	quiet, _ := parse.Ranks(f.quietRanks) // its error comes later
	ranks := f.perNode * f.nodes
	for _, rule := range []struct {
		flags   []string
		ignored bool
		why     string
	}{
		{[]string{"output"}, c.output == "json", "this command prints the output of the ranks as it is"},
		{[]string{"cert", "key", "ca"}, ownCluster, "without --servers, the job has a cluster of its own"},
		{[]string{"insecure", "secret-file"}, alone, "a job on one machine has a cluster of its own, with a new secret"},
		{[]string{"log-bytes"}, f.logDir == "", "no logs are kept without --log-dir"},
		{[]string{"port-range"}, f.program.masterPort != 0, "--master-port names the port"},
		{[]string{"tag"}, f.tag && f.noTag, "--no-tag overrides it"},
		{[]string{"tag"}, f.tag && !f.noTag && f.tty, "--tty prints the output of rank 0 as it is"},
		{[]string{"quiet-ranks"}, f.tty && slices.Contains(quiet, 0), "--tty prints the output of rank 0"},
		{[]string{"quiet-ranks"}, len(quiet) > 0 && slices.Min(quiet) >= ranks, fmt.Sprintf("the last rank of the job is %d", ranks-1)},
	} {
		for _, flag := range rule.flags {
			if rule.ignored && given(flag) {
				warnIgnored(cmd, "--%s has no effect: %s", flag, rule.why)
			}
		}
	}
}
