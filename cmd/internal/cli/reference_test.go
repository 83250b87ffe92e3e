package cli

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
)

var referenceDir = filepath.Join("..", "..", "..", "deploy", "docs", "reference")

// TestReference_Commands compares the pages with the tree of commands. It starts no process, since
// it takes the recorded examples from the pages.
func TestReference_Commands(t *testing.T) {
	recorded := recordings{}
	for _, text := range storedPages(t, referenceDir) {
		for _, m := range regionPattern.FindAllStringSubmatch(text, -1) {
			recorded[strings.TrimPrefix(m[1], "examples of ")] = m[2]
		}
	}
	checkPages(t, commandPages(recorded))
}

// TestReference_Session runs every command with real processes, and compares the output with the
// examples of the pages.
func TestReference_Session(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("run it on Linux, as hosts do")
	}
	s := &session{page: newPage(t), servers: map[string]*process.Program{}, hosts: map[string]*process.Program{}}
	s.run()
	requireAllRecorded(t, s.recorded)
	checkPages(t, commandPages(s.recorded))
}

// requireAllRecorded requires that every command runs in its own examples, and that at least one
// example of its help runs in the session.
func requireAllRecorded(t *testing.T, recorded recordings) {
	whole := strings.Join(slices.Collect(maps.Values(recorded)), "")
	for _, cmd := range family(newRoot(&base.Globals{})) {
		name := cmd.CommandPath()
		require.NotEmpty(t, cmd.Short, name)
		if onlyGroups(cmd) {
			continue
		}
		require.Regexp(t, `(?m)^\$ `+name+`( |$)`, recorded[name], "the session must run %s in its section", name)
		ran := func(line string) bool { return isRecorded(line, whole) }
		require.True(t, slices.ContainsFunc(examples(cmd), ran), "the session runs no example in the help of %s", name)
	}
}

// isRecorded reports whether a command line was run in recorded examples, with any state number.
func isRecorded(line, recorded string) bool {
	quoted := stateNumber.ReplaceAllLiteralString(regexp.QuoteMeta(line), `\d+`)
	return regexp.MustCompile(`(?m)^\$ ` + quoted + `( &)?$`).MatchString(recorded)
}

// storedPages returns the index and all files in the folder of commands, by their paths below dir.
func storedPages(t *testing.T, dir string) map[string]string {
	pages := map[string]string{}
	for _, pattern := range []string{"commands.md", "commands/*"} {
		names, err := fs.Glob(os.DirFS(dir), pattern)
		require.NoError(t, err)
		for _, name := range names {
			text, err := os.ReadFile(filepath.Join(dir, name))
			require.NoError(t, err)
			pages[name] = string(text)
		}
	}
	return pages
}

// checkPages compares the stored pages with generated ones. With -update it replaces them first.
func checkPages(t *testing.T, generated map[string]string) {
	if *update {
		replacePages(t, referenceDir, generated)
	}
	for _, fault := range pageFaults(storedPages(t, referenceDir), generated) {
		t.Errorf("%s\nTo generate the pages again: %s", fault, regenerate)
	}
}

func replacePages(t *testing.T, dir string, pages map[string]string) {
	for name := range storedPages(t, dir) {
		if pages[name] == "" {
			require.NoError(t, os.Remove(filepath.Join(dir, name)))
		}
	}
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "commands"), 0o755))
	for name, text := range pages {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
}

// pageFaults describes the pages that are missing, stale or surplus.
func pageFaults(stored, generated map[string]string) []string {
	var faults []string
	for name, want := range generated {
		if text, ok := stored[name]; !ok {
			faults = append(faults, name+" is missing")
		} else if text != want {
			faults = append(faults, name+" (-) differs from the program (+):\n"+difference(text, want))
		}
	}
	for name := range stored {
		if generated[name] == "" {
			faults = append(faults, name+" belongs to no command")
		}
	}
	slices.Sort(faults)
	return faults
}

func TestPageFaults(t *testing.T) {
	dir := t.TempDir()
	replacePages(t, dir, map[string]string{"commands.md": "same", "commands/a.md": "old", "commands/b.md": "b"})
	generated := map[string]string{"commands.md": "same", "commands/a.md": "new", "commands/c.md": "c"}
	require.Equal(t, []string{
		"commands/a.md (-) differs from the program (+):\n- old\n+ new\n",
		"commands/b.md belongs to no command",
		"commands/c.md is missing",
	}, pageFaults(storedPages(t, dir), generated))
	replacePages(t, dir, generated)
	require.Empty(t, pageFaults(storedPages(t, dir), generated))
}

// TestReference_IsTheSameOnEveryMachine finds defaults that need base.DescribeDefault.
func TestReference_IsTheSameOnEveryMachine(t *testing.T) {
	before := commandPages(nil)
	for _, name := range []string{"HOME", "TMPDIR", "USER", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "MUSTER_SERVERS"} {
		t.Setenv(name, "/elsewhere")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1))
	require.Empty(t, pageFaults(before, commandPages(nil)))

	// A test can change neither its user, on which directories depend, nor the host name.
	machine, err := os.Hostname()
	require.NoError(t, err)
	for _, cmd := range family(documentedRoot()) {
		for _, flag := range ownFlags(cmd) {
			isHostName := flag.DefValue == machine && machine != "n1" // n1 is a fixed default
			if isHostName || filepath.IsAbs(flag.DefValue) {
				require.NotEqual(t, code(flag.DefValue), defaultOf(flag), "%s --%s", cmd.CommandPath(), flag.Name)
			}
		}
	}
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
