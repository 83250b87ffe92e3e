package exe

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// These bound the search in a script, and in the scripts that it runs.
const maxScriptBytes, maxScriptCommands, maxScriptDepth = 32 << 10, 256, 3

// commandPrefixes are the words of a shell that may precede a command or its variables.
var commandPrefixes = []string{"exec", "export", "time", "if", "then", "else", "do", "!", "{"}

// ScriptedMPI returns the first command of a shell script that runs an MPI program without a
// launcher. The script is the program of c, or the argument of a shell. Only the program of each
// command counts, since a script may also build, copy or inspect an MPI program.
func ScriptedMPI(files userpath.FS, c Command) (string, MPIFamily) {
	search := scriptSearch{files: files, commandsLeft: maxScriptCommands}
	return search.in(c, 1)
}

type scriptSearch struct {
	files        userpath.FS
	commandsLeft int
}

func (s *scriptSearch) in(c Command, depth int) (string, MPIFamily) {
	c, _ = BehindEnv(c)
	path, text := readShellScript(s.files, c)
	dir := filepath.Dir(path)
	text = strings.NewReplacer(`$(dirname "$0")`, dir, `$(dirname $0)`, dir, `$(dirname "${BASH_SOURCE[0]}")`, dir).Replace(text)
	expand := func(word string) string {
		return os.Expand(word, func(name string) string { return ValueOf(c.Env, name) })
	}
	for _, words := range shellCommands(text) {
		for len(words) > 0 && (slices.Contains(commandPrefixes, words[0]) || strings.Contains(words[0], "=")) {
			if strings.Contains(words[0], "=") {
				c.Env = slices.Concat([]string{expand(words[0])}, c.Env)
			}
			words = words[1:]
		}
		s.commandsLeft--
		if len(words) == 0 || s.commandsLeft < 0 {
			continue
		}
		inner := c
		inner.Program, inner.Args = expand(words[0]), strings.Fields(expand(strings.Join(words[1:], " ")))
		if inner.Program == "cd" && len(inner.Args) > 0 {
			c.WorkingDirectory = PathFrom(c.WorkingDirectory, inner.Args[0])
		}
		if needsNoLauncher(inner.Program) {
			continue
		}
		path, line := readProgram(s.files, inner)
		name, family := strings.Join(words, " "), Found{Command: inner, Path: path, Line: line}.LinkedMPI(s.files)
		if family == NoMPI && path != "" && depth < maxScriptDepth {
			name, family = s.in(inner, depth+1)
		}
		if family != NoMPI {
			return name, family
		}
	}
	return "", NoMPI
}

// readShellScript returns the path and the start of the shell script that a command runs, if any.
func readShellScript(files userpath.FS, c Command) (path, text string) {
	path, line := readProgram(files, c)
	isOperand := func(word string) bool { return !strings.HasPrefix(word, "-") && word != "pipefail" }
	first := slices.IndexFunc(c.Args, isOperand)
	switch {
	case IsShell(c.Program) && first >= 0 && !slices.Contains(c.Args[:first], "-c"):
		path = PathFrom(c.WorkingDirectory, c.Args[first])
	case !strings.HasPrefix(line, "#!") || !slices.ContainsFunc(strings.Fields(line[2:]), IsShell):
		return "", ""
	}
	_ = files.Read(path, func(file *os.File) {
		start, _ := io.ReadAll(io.LimitReader(file, maxScriptBytes)) // the shell reports an error
		text = string(start)
	})
	return path, text
}
