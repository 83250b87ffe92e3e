package cli

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/batch"
	"muster/cmd/internal/cli/bench"
	"muster/cmd/internal/cli/inspect"
	"muster/cmd/internal/cli/jobs"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/parse"
)

func newRoot(c *base.Globals) *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "Run and supervise groups of ranked processes",
		Long: `Muster runs and supervises groups of ranked processes across machines.

Begin with 'muster login' and 'muster submit -- PROGRAM'. Then 'muster jobs' lists your jobs, 'muster logs'
prints their output, 'muster explain' shows why one waits or has failed, and 'muster cancel' stops it.

The processes of a job are its ranks, 0 to N-1. A host is a machine that runs some of them, and all
hosts are the pool. The API and 'muster world' call one group of ranks a world.

Exit codes: 0 success, 1 failure, 2 usage error, 3 no server answered, 4 timeout, 5 disk hangs.`,
		Args: cobra.NoArgs,
		// The function run in main.go prints all errors.
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if c.Servers == "" && cmd.Flags().Changed("servers") {
				return parse.Usagef("--servers is empty: give at least one host:port")
			}
			if (c.Access.CertFile == "") != (c.Access.KeyFile == "") {
				return parse.Usagef("give --cert and --key together")
			}
			if err := checkOutput(cmd, c.Output); err != nil {
				return err
			}
			if c.Timeout <= 0 {
				return parse.Usagef("--timeout %v: give a duration above 0, such as 10s", c.Timeout)
			}
			c.Access.RememberServers = !cmd.Flags().Changed("servers") // the flag may pick out one node
			c.Parsed = true
			warnOfInput(c, cmd, args)
			warnOfGlobalFlags(c, cmd)
			return nil
		},
	}
	c.Register(root)
	addSection(root, "Jobs",
		submit.New(c), submit.NewShell(c),
		inspect.NewJobs(c), inspect.NewLogs(c), inspect.NewExplain(c), inspect.NewPs(c), inspect.NewExec(c),
		inspect.NewForward(c), inspect.NewSSHConfig(c), inspect.NewSSHProxy(c), inspect.NewSSHServer(), jobs.NewStats(c),
		jobs.NewWait(c), jobs.NewCancel(c), jobs.NewAgain(c), jobs.NewRequeue(c), serve.NewRun(c), admin.NewUI(c))
	addSection(root, "Slurm's commands", batch.Commands(c)...)
	addSection(root, "Sharing", admin.NewQueue(c), admin.NewUsage(c), admin.NewTeam(c))
	addSection(root, "Worlds and roles", jobs.NewWorld(c), jobs.NewJob(c), inspect.NewView(c), inspect.NewWatch(c), jobs.NewAddress(c))
	addSection(root, "Hosts",
		serve.NewHost(c), admin.NewHosts(c),
		admin.NewSchedule(c, "cordon"), admin.NewSchedule(c, "uncordon"), admin.NewSchedule(c, "drain"))
	addSection(root, "Servers", serve.NewServer(c), serve.NewDev(c), admin.NewHealth(c))
	addSection(root, "Cluster",
		admin.NewStatus(c), admin.NewAlarm(c), admin.NewCluster(c), admin.NewState(c), jobs.NewStop(c), jobs.NewStart(c))
	addSection(root, "Access", admin.NewAccess(c), admin.NewLogin(c), admin.NewLogout(c), admin.NewWhoAmI(c), admin.NewSecret(c))
	addSection(root, "Tools", bench.New(c), serve.NewKeep(), serve.NewMpirun(c), submit.NewPinImage(), newVersion(c))
	root.SetHelpCommandGroupID("Tools")
	root.SetCompletionCommandGroupID("Tools")
	addFormerNames(root)
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// addSection adds commands to root, under a heading of its help.
func addSection(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// checkOutput accepts the formats that a command can print.
func checkOutput(cmd *cobra.Command, format string) error {
	hasCSV := cmd.Annotations[base.PrintsCSV] != ""
	switch {
	case format == "table", format == "json", format == "csv" && hasCSV:
		return nil
	case hasCSV:
		return parse.Usagef("--output %q: give table, json or csv", format)
	}
	return parse.Usagef("--output %q: give table or json", format)
}
