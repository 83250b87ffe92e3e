package parse

import (
	"slices"
	"strings"
)

// shellWords are the reserved words and the built-in commands that exec cannot start.
var shellWords = strings.Fields(`. alias bg break case cd command continue eval exec exit export fg for getopts hash if jobs local read
	readonly return set shift source time times trap type ulimit umask unalias unset until wait while`)

var (
	plainWords = lazily(`^[\w./:,=+@% \t-]*$`)
	// inert matches the parts of a script in which no character ends a command: comments, escapes,
	// quoted strings, simple $(...) substitutions, and the redirection >&.
	inert = lazily(`(?ms)(^|[ \t])#[^\n]*|\\.|'[^']*'|"(\\.|[^"\\])*"|\$\([^()'"\\#]*\)|>&`)
	// oneProgram matches a masked script that has only assignments and a program with its arguments.
	oneProgram = lazily(`^\s*(?:\w+=[^\s;&|('"]*[ \t]+)*([\w./~$][^\s=;&|('"]*)(?:[ \t][^\n;&|('"]*)?\s*$`)
)

// ShellCommand returns the command that runs a script. Plain words need no shell, so the host can
// see whether their program uses MPI. Any other script that only starts one program gets an exec,
// because some shells would remain as its parent and take its stop signal.
//
//	SCRIPT           COMMAND
//	./solver in.dat  runs without a shell
//	./solver *.dat   sh -c "exec ./solver *.dat"
//	make; ./solver   sh -c "make; ./solver"
func ShellCommand(script string) []string {
	masked := inert().ReplaceAllStringFunc(script, mask)
	at := oneProgram().FindStringSubmatchIndex(masked) // at[2] and at[3] enclose the program.
	if at == nil || slices.Contains(shellWords, script[at[2]:at[3]]) {
		return []string{"sh", "-c", script}
	}
	before, rest := script[:at[2]], script[at[2]:]
	if strings.TrimSpace(before) == "" && plainWords().MatchString(strings.TrimSpace(rest)) {
		return strings.Fields(rest)
	}
	return []string{"sh", "-c", before + "exec " + rest}
}

// mask replaces a match of inert by filler of the same length, so that offsets stay valid. Comments
// and line continuations become spaces, >& loses its &, and the rest becomes part of a word.
func mask(part string) string {
	switch {
	case part == "\\\n" || strings.HasPrefix(strings.TrimLeft(part, " \t"), "#"):
		return strings.Repeat(" ", len(part))
	case part == ">&":
		return ">>"
	}
	return strings.Repeat("$", len(part))
}
