package cli

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/attend"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/batch"
	"muster/cmd/internal/cli/bench"
	"muster/cmd/internal/cli/bugreport"
	"muster/cmd/internal/cli/inspect"
	"muster/cmd/internal/cli/jobs"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/cli/setup"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/parse"
)

// newRoot returns the tree of commands. Defining all flags takes a quarter of a short command's
// time, so if c.Args begins with the name of a command, the tree has only that one.
func newRoot(c *base.Globals) *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "Run and supervise distributed jobs",
		Long: `Muster runs and supervises distributed jobs across a pool of machines.

To get started, run 'muster login' and then 'muster submit -- PROGRAM'. Use 'muster jobs' to list
your jobs, 'muster logs' to print a job's output, 'muster explain' to see why a job is waiting or
has failed, and 'muster cancel' to stop it.

The processes of a job are called ranks, and are numbered from 0 to N-1. A host is a machine that
runs ranks, and all hosts together form the pool. In the API and in 'muster world', a group of ranks
is called a world.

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
	if len(c.Args) > 0 {
		addCommands(c, root, func(name string) bool { return name == c.Args[0] })
	}
	if !root.HasSubCommands() {
		addCommands(c, root, func(string) bool { return true })
	}
	for _, s := range sections() {
		root.AddGroup(&cobra.Group{ID: s.title, Title: s.title + ":"})
	}
	root.SetHelpCommandGroupID("Tools")
	root.SetCompletionCommandGroupID("Tools")
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// A builder creates a command with its flags and subcommands.
type builder = func(*base.Globals) *cobra.Command

// A section is a heading of the help, with its commands by their names.
type section struct {
	title    string
	commands map[string]builder
}

// slurmSection gets its commands from batch.Commands. They define next to no flags, so they are
// cheap to create.
const slurmSection = "Slurm's commands"

func sections() []section {
	plain := func(build func() *cobra.Command) builder {
		return func(*base.Globals) *cobra.Command { return build() }
	}
	schedule := func(verb string) builder {
		return func(c *base.Globals) *cobra.Command { return admin.NewSchedule(c, verb) }
	}
	return []section{
		{"Jobs", map[string]builder{
			"submit": submit.New, "shell": submit.NewShell, "run": serve.NewRun, "ui": admin.NewUI,
			"jobs": inspect.NewJobs, "logs": inspect.NewLogs, "explain": inspect.NewExplain, "ps": inspect.NewPs,
			"exec": inspect.NewExec, "forward": inspect.NewForward,
			"ssh-config": inspect.NewSSHConfig, "ssh-proxy": inspect.NewSSHProxy, "ssh-server": plain(inspect.NewSSHServer),
			"stats": jobs.NewStats, "wait": jobs.NewWait, "cancel": jobs.NewCancel, "again": jobs.NewAgain, "requeue": jobs.NewRequeue,
			"hold": jobs.NewHold, "release": jobs.NewRelease,
		}},
		{title: slurmSection},
		{"Sharing", map[string]builder{"queue": admin.NewQueue, "usage": admin.NewUsage, "team": admin.NewTeam}},
		{"Worlds and roles", map[string]builder{
			"world": jobs.NewWorld, "job": jobs.NewJob, "view": inspect.NewView, "watch": inspect.NewWatch, "address": jobs.NewAddress,
		}},
		{"Hosts", map[string]builder{
			"host": serve.NewHost, "hosts": admin.NewHosts,
			"cordon": schedule("cordon"), "uncordon": schedule("uncordon"), "drain": schedule("drain"),
			"remove-host": schedule("remove-host"),
		}},
		{"Servers", map[string]builder{"server": serve.NewServer, "dev": serve.NewDev, "health": admin.NewHealth, "setup": setup.New}},
		{"Cluster", map[string]builder{
			"status": admin.NewStatus, "alarm": admin.NewAlarm, "cluster": admin.NewCluster, "state": admin.NewState,
			"stop": jobs.NewStop, "start": jobs.NewStart, "debug": bugreport.New,
		}},
		{"Access", map[string]builder{
			"access": admin.NewAccess, "login": admin.NewLogin, "logout": admin.NewLogout, "whoami": admin.NewWhoAmI,
			"secret": admin.NewSecret,
		}},
		{"Tools", map[string]builder{
			"bench": bench.New, "version": newVersion,
			"keep": plain(serve.NewKeep), "mpirun": serve.NewMpirun, "pin-image": plain(submit.NewPinImage),
			"attend": attend.NewCompanion,
		}},
	}
}

// addCommands adds the wanted commands to root, each in its section.
func addCommands(c *base.Globals, root *cobra.Command, isWanted func(name string) bool) {
	add := func(cmd *cobra.Command, title string) {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
	for _, s := range sections() {
		for name, build := range s.commands {
			if isWanted(name) {
				add(build(c), s.title)
			}
		}
	}
	for _, cmd := range batch.Commands(c) {
		if isWanted(cmd.Name()) {
			add(cmd, slurmSection)
		}
	}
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
