package cli

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/e2e/process"
)

var referencePath = filepath.Join("..", "..", "..", "deploy", "docs", "reference", "commands.md")

// referenceHead is the beginning of the page, with ' instead of backquotes.
const referenceHead = `# Commands

Every command with an example. 'muster COMMAND --help' explains it and lists its flags.

Commands that query the cluster accept '--servers' (default: 'MUSTER_SERVERS', else those of your login, else 127.0.0.1:7380), '--timeout' (default: 10s) and
'-o json'. Exit codes:

| code | meaning |
|---|---|
| 0 | success |
| 1 | failure: the command was refused, or a world or rank failed |
| 2 | usage error |
| 3 | no server answered |
| 4 | timeout |
| 5 | the disk of this server hangs |

The examples are one session, in which a test runs every command: 'go test ./cmd/internal/cli -run TestReference'. With '-update' it writes this
page. Ids, numbers and times are replaced with examples; equal values stay equal.

`

// TestReference runs the session of deploy/docs/reference/commands.md with real processes and
// compares the output with the page. Run with -update to write the page.
func TestReference(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("run it on Linux, as hosts do")
	}
	p := newPage(t)
	p.text.WriteString(strings.ReplaceAll(referenceHead, "'", "`"))
	s := &session{page: p, servers: map[string]*process.Program{}, hosts: map[string]*process.Program{}}
	s.run()
	got := strings.TrimSuffix(p.text.String(), "\n")
	if *update {
		require.NoError(t, os.WriteFile(referencePath, []byte(got), 0o644))
	}
	want, err := os.ReadFile(referencePath)
	require.NoError(t, err)
	require.Empty(t, difference(string(want), got),
		"deploy/docs/reference/commands.md (-) differs from the output (+); to accept the output: go test ./cmd/internal/cli -run TestReference -update")
}

// difference returns the first lines that differ between two pages, with some context; empty if
// they are equal.
func difference(want, got string) string {
	const around = 5
	before, after := strings.Split(want, "\n"), strings.Split(got, "\n")
	same := 0
	for same < min(len(before), len(after)) && before[same] == after[same] {
		same++
	}
	if same == len(before) && same == len(after) {
		return ""
	}
	excerpt := func(mark string, lines []string, from, to int) string {
		text := ""
		for _, line := range lines[max(0, from):min(len(lines), to)] {
			text += mark + line + "\n"
		}
		return text
	}
	return excerpt("  ", before, same-around, same) + excerpt("- ", before, same, same+around) + excerpt("+ ", after, same, same+around)
}

func TestDifference(t *testing.T) {
	require.Empty(t, difference("a\nb\n", "a\nb\n"))
	require.Equal(t, "  a\n- b\n- \n+ c\n+ \n", difference("a\nb\n", "a\nc\n"))
	require.Equal(t, "  a\n+ b\n", difference("a", "a\nb"))
}

// runnable returns the visible subcommands that do something, by their full names.
func runnable(cmd *cobra.Command) map[string]*cobra.Command {
	commands := map[string]*cobra.Command{}
	for _, sub := range cmd.Commands() {
		if sub.Hidden {
			continue
		}
		maps.Copy(commands, runnable(sub))
		if !sub.HasSubCommands() || sub.Example != "" {
			commands[sub.CommandPath()] = sub
		}
	}
	return commands
}

// recordedLines returns the command lines on a page, without a final &.
func recordedLines(page string) []string {
	var lines []string
	for _, m := range regexp.MustCompile(`(?m)^\$ (.*?)(?: &)?$`).FindAllStringSubmatch(page, -1) {
		lines = append(lines, stateNumber.ReplaceAllString(m[1], "NUMBER"))
	}
	return lines
}

// TestReference_CoversAllCommands: every command has a section in which it runs, and every section
// has a command. At least one example of each command's help runs, too.
func TestReference_CoversAllCommands(t *testing.T) {
	text, err := os.ReadFile(referencePath)
	require.NoError(t, err)
	sections := map[string]string{}
	for _, section := range strings.Split(string(text), "\n## ")[1:] {
		name, body, _ := strings.Cut(section, "\n")
		sections[name] = body
	}
	commands := runnable(newRoot(&cli{}))
	require.ElementsMatch(t, slices.Collect(maps.Keys(commands)), slices.Collect(maps.Keys(sections)), "commands and sections of deploy/docs/reference/commands.md")
	for name, cmd := range commands {
		require.NotEmpty(t, cmd.Short, name)
		ran := func(line string) bool { return line == name || strings.HasPrefix(line, name+" ") }
		require.True(t, slices.ContainsFunc(recordedLines(sections[name]), ran), "%s is not run in its section", name)
		shown := func(line string) bool {
			return slices.Contains(recordedLines(string(text)), stateNumber.ReplaceAllString(line, "NUMBER"))
		}
		require.True(t, slices.ContainsFunc(examples(cmd), shown), "no example in the help of %s was run: %s", name, cmd.Example)
	}
}
