package exe

import (
	"path/filepath"
	"slices"
	"strings"
)

// IsShell reports whether a program has the name of a shell.
func IsShell(program string) bool {
	name := strings.TrimPrefix(filepath.Base(program), "-") // as in a login shell
	return slices.Contains([]string{"sh", "bash", "dash", "ash", "zsh", "ksh", "mksh", "csh", "tcsh", "fish"}, name)
}

// shellCommands splits a script roughly into commands and words, without its comments and quotes.
// A command substitution comes before the command that has it, and leaves a ? in its word. This is
// no full parser, since a keeper links no library: each rank pays for its memory.
func shellCommands(script string) (commands [][]string) {
	var words []string
	var word strings.Builder
	var quote byte // the one that is open, or # in a comment
	for rest := strings.ReplaceAll(script, "\\\n", " ") + "\n"; rest != ""; {
		if inner, after, ok := cutSubstitution(rest); ok && (quote == 0 || quote == '"') {
			commands, rest = append(commands, shellCommands(inner)...), after
			word.WriteByte('?')
			continue
		}
		b := rest[0]
		rest = rest[1:]
		switch {
		case quote == '#' && b != '\n':
		case quote != 0 && b == quote:
			quote = 0
		case quote != 0 && quote != '#':
			word.WriteByte(b)
		case b == '"' || b == '\'' || (b == '#' && word.Len() == 0):
			quote = b
		case b == '(' && word.Len() == 0 && len(words) == 0: // a subshell
		case b == ')' && !strings.Contains(word.String(), "("):
		case strings.IndexByte(" \t\n;&|<>", b) < 0:
			word.WriteByte(b)
		default:
			quote = 0
			if word.Len() > 0 {
				words = append(words, word.String())
				word.Reset()
			}
			if strings.IndexByte("\n;&|", b) >= 0 && len(words) > 0 {
				commands, words = append(commands, words), nil
			}
		}
	}
	return commands
}

// cutSubstitution splits a text that begins with a command substitution.
func cutSubstitution(text string) (inner, after string, ok bool) {
	for _, pair := range [][2]string{{"$(", ")"}, {"`", "`"}} {
		if rest, begins := strings.CutPrefix(text, pair[0]); begins {
			return strings.Cut(rest, pair[1])
		}
	}
	return "", "", false
}
