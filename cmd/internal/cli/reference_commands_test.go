package cli

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
)

const regenerate = "go test ./cmd/internal/cli -run TestReference -update"

const generatedNotice = "<!-- Generated from the commands in cmd/internal/cli. Do not edit it; run: " +
	regenerate + " -->\n\n"

// recordings are the examples of the session as Markdown, by the full name of their command.
type recordings map[string]string

// documentedRoot returns the root with the commands that cobra adds when it runs.
func documentedRoot() *cobra.Command {
	root := newRoot(&base.Globals{})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	return root
}

// commandPages returns the index and the page of each top-level command, by their paths below
// referenceDir.
func commandPages(recorded recordings) map[string]string {
	root := documentedRoot()
	pages := map[string]string{"commands.md": indexPage(root)}
	for _, top := range subcommands(root) {
		text := generatedNotice
		for _, cmd := range family(top) {
			text += commandSection(cmd, recorded[cmd.CommandPath()])
		}
		pages["commands/"+top.Name()+".md"] = text + pageFoot
	}
	for name, text := range pages {
		pages[name] = strings.TrimRight(text, "\n") + "\n"
	}
	return pages
}

const pageFoot = `---

[All commands](../commands.md) · [Global flags](../commands.md#global-flags) ·
[Exit codes](../commands.md#exit-codes) · [About the examples](../commands.md#about-the-examples)
`

// subcommands returns the visible commands directly below cmd, sorted by name.
func subcommands(cmd *cobra.Command) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(cmd.Commands()), func(sub *cobra.Command) bool { return sub.Hidden })
}

// family returns cmd and all visible commands below it.
func family(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range subcommands(cmd) {
		all = append(all, family(sub)...)
	}
	return all
}

// onlyGroups reports whether cmd does nothing but hold its subcommands.
func onlyGroups(cmd *cobra.Command) bool { return cmd.HasSubCommands() && cmd.Example == "" }

// commandLink returns a link to the section of a command. folder leads to the pages of commands.
func commandLink(folder string, cmd *cobra.Command) string {
	words := strings.Fields(cmd.CommandPath())
	target := folder + words[1] + ".md"
	if len(words) > 2 {
		target += "#" + strings.Join(words, "-")
	}
	return fmt.Sprintf("[%s](%s)", strings.Join(words[1:], " "), target)
}

func commandTable(folder string, commands []*cobra.Command) string {
	var rows [][]string
	for _, cmd := range commands {
		rows = append(rows, []string{commandLink(folder, cmd), markdown(cmd.Short)})
	}
	return markdownTable([]string{"command", "purpose"}, rows)
}

func commandSection(cmd *cobra.Command, recorded string) string {
	level := strings.Repeat("#", strings.Count(cmd.CommandPath(), " "))
	text := level + " " + cmd.CommandPath() + "\n\n" + paragraphs(cmp.Or(cmd.Long, cmd.Short+"."))
	if below := subcommands(cmd); len(below) > 0 {
		text += commandTable("", below)
	}
	if onlyGroups(cmd) {
		return text
	}
	flags := ownFlags(cmd) // first, since UseLine mentions only flags that have been merged
	text += fenced("text", cmd.UseLine())
	if len(flags) > 0 {
		text += flagTable(flags)
	}
	if recorded != "" {
		text += region("examples of "+cmd.CommandPath(), recorded) + "\n"
	}
	if more := unrecorded(cmd, recorded); len(more) > 0 {
		text += "More examples:\n\n" + fenced("sh example", strings.Join(more, "\n"))
	}
	return text
}

// unrecorded returns the examples in the help of cmd that its recorded examples lack.
func unrecorded(cmd *cobra.Command, recorded string) []string {
	var lines []string
	for line := range strings.Lines(cmd.Example) {
		if line = strings.TrimSpace(line); !isRecorded(line, recorded) {
			lines = append(lines, line)
		}
	}
	return lines
}

// ownFlags returns the visible flags that cmd does not inherit, sorted by name.
func ownFlags(cmd *cobra.Command) []*pflag.Flag {
	var flags []*pflag.Flag
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !flag.Hidden {
			flags = append(flags, flag)
		}
	})
	return flags
}

// defaultInUsage matches a default that the help of a flag gives in words.
var defaultInUsage = regexp.MustCompile(` \(default:? (.*)\)$`)

// meaningOf returns the help of a flag without its default, as Markdown.
func meaningOf(flag *pflag.Flag) string {
	return markdown(defaultInUsage.ReplaceAllString(flag.Usage, ""))
}

// defaultOf returns the default of a flag as Markdown: in words if there are any, else its value.
func defaultOf(flag *pflag.Flag) string {
	if words := flag.Annotations[base.DefaultInWords]; words != nil {
		return markdown(words[0])
	}
	if m := defaultInUsage.FindStringSubmatch(flag.Usage); m != nil {
		return markdown(m[1])
	}
	if flag.DefValue == "" || flag.DefValue == "[]" {
		return "none"
	}
	return code(flag.DefValue)
}

func flagName(flag *pflag.Flag) string {
	if flag.Shorthand != "" {
		return code("--"+flag.Name) + ", " + code("-"+flag.Shorthand)
	}
	return code("--" + flag.Name)
}

func flagTable(flags []*pflag.Flag) string {
	var rows [][]string
	for _, flag := range flags {
		rows = append(rows, []string{flagName(flag), flag.Value.Type(), defaultOf(flag), meaningOf(flag)})
	}
	return markdownTable([]string{"flag", "type", "default", "meaning"}, rows)
}

// flagIndex returns a table with one row for each meaning of each flag.
func flagIndex(root *cobra.Command) string {
	type entry struct{ name, shown, meaning string }
	links := map[entry][]string{}
	for _, cmd := range family(root) {
		link := "[all](#global-flags)"
		if cmd != root {
			link = commandLink("commands/", cmd)
		}
		for _, flag := range ownFlags(cmd) {
			e := entry{flag.Name, flagName(flag), meaningOf(flag)}
			links[e] = append(links[e], link)
		}
	}
	byName := func(a, b entry) int { return cmp.Or(cmp.Compare(a.name, b.name), slices.Compare(links[a], links[b])) }
	var rows [][]string
	for _, e := range slices.SortedFunc(maps.Keys(links), byName) {
		rows = append(rows, []string{e.shown, strings.Join(links[e], ", "), e.meaning})
	}
	return markdownTable([]string{"flag", "commands", "meaning"}, rows)
}

func indexPage(root *cobra.Command) string {
	groups := ""
	for _, g := range root.Groups() {
		var commands []*cobra.Command
		for _, top := range subcommands(root) {
			if top.GroupID == g.ID {
				commands = append(commands, family(top)...)
			}
		}
		groups += "## " + strings.TrimSuffix(g.Title, ":") + "\n\n" + commandTable("commands/", commands)
	}
	codes := markdownTable([]string{"code", "meaning"}, [][]string{
		{fmt.Sprint(base.ExitDone), "success"},
		{fmt.Sprint(base.ExitFailed), "failure: the request was rejected, or a world or rank failed"},
		{fmt.Sprint(base.ExitUsage), "usage error"},
		{fmt.Sprint(base.ExitNoAnswer), "no server responded"},
		{fmt.Sprint(base.ExitTimeout), "timeout"},
		{fmt.Sprint(base.ExitDiskHangs), "`muster server`: the server's disk stopped responding"},
		{fmt.Sprint(base.ExitHostFault), "`muster run`: the failure was caused by a machine rather than by the program, " +
			"so the job may succeed on other machines. `muster exec`: the rank, its host or the connection to the cluster was lost"},
		{fmt.Sprint(base.ExitTimeLimit), "`muster run`: the job reached its time limit"},
	})
	frame := strings.ReplaceAll(indexFrame, "'", "`")
	return generatedNotice + fmt.Sprintf(frame, groups, flagTable(ownFlags(root)), codes, flagIndex(root))
}

// indexFrame is the text around the tables of the index, with ' instead of backquotes.
const indexFrame = `# Commands

Each command below links to its description, flags and examples. 'muster COMMAND --help' prints the same description.
To look up a flag, use the [index of flags](#index-of-flags). For cluster timeouts and limits, and for the server
configuration file, see [Settings](settings.md).

%s## Global flags

Every command accepts the following flags, as well as '--help' or '-h'. Most of these flags affect only commands that
connect to a cluster.

%sFor commands that wait, such as 'world wait', 'watch' and 'drain', the default value of '--timeout' applies only to
the first request. To limit the total waiting time, specify '--timeout' explicitly.

A duration is a number with a unit, such as '500ms', '1h30m' or '7d'. A 'bool' flag does not require a value.
You can repeat a 'stringArray' or 'stringSlice' flag to pass several values. A 'stringSlice' flag also accepts a
comma-separated list. [Forms of values](input.md) describes the accepted formats for numbers, sizes, durations,
addresses, labels and paths.

## Exit codes

%sIf a command is interrupted by a signal, its exit code is 128 plus the signal number. If a rank fails,
['muster run'](commands/run.md) exits with the exit code of that rank.

## About the examples

The examples are recorded by a test that runs the commands in sequence against a real cluster. The cluster has three
servers ('n1', 'n2' and 'n3') on one machine, and three hosts ('node-a', 'node-b' and 'node-c'). The examples for
['muster world create'](commands/world.md#muster-world-create) show how the worlds 'train' and 'grid' were created.
IDs, numbers and times in the output are replaced with sample values. A value that appears more than once is replaced
with the same sample value each time.

## Index of flags

If a flag means different things in different commands, the table has one row for each meaning. To find the type and
default value of a flag, follow the link to the command.

%s`
