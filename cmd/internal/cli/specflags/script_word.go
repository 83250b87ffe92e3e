package specflags

import (
	"io"
	"path/filepath"
	"slices"
)

// A commandScript is the script that a command runs. It is the program, or else an argument of it,
// as in "python3 -u train.py". Its zero value means that the command has none on this machine.
type commandScript struct {
	word string // the word of the command that names the script
	text string // up to one byte beyond client.MaxScript
}

// scriptAmongArguments reads the first argument that is named like a script. It returns the zero
// value if there is no such argument, or if the file cannot be read.
func (f *Submit) scriptAmongArguments(log io.Writer, command []string) commandScript {
	for _, word := range command[1:] {
		if word == "-c" || word == "-m" { // the later words belong to code or to a module
			break
		}
		ending := filepath.Ext(word)
		isNamedLikeScript := interpreters[ending] != "" || ending == ".sbatch" || ending == ".slurm"
		if !isNamedLikeScript {
			continue
		}
		if text, _, found := f.readFile(log, word); found {
			return commandScript{word, text}
		}
		break
	}
	return commandScript{}
}

// isLauncher reports whether a program only starts the script of its command, as torchrun does.
func isLauncher(program string) bool { return slices.Contains(launchers, filepath.Base(program)) }
