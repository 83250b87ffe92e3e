package parse

import (
	"slices"
	"strings"
)

// shellWords are the reserved words and the built-in commands that exec cannot start.
var shellWords = strings.Fields(`. alias bg break case cd command continue eval exec exit export fg for getopts hash if jobs local read
	readonly return set shift source time times trap type ulimit umask unalias unset until wait while`)

var programWord = lazily(`^[\w./~$"'][^\s=]*(\s|$)`)

// ShellCommand returns the command that runs a script. A script that only starts one program gets
// an exec, because some shells would remain as its parent and take its stop signal.
func ShellCommand(script string) []string {
	line := strings.TrimSpace(script)
	isCompound := strings.ContainsAny(strings.NewReplacer("\\\n", "", ">&", "").Replace(line), ";&|(\n")
	if first := strings.TrimSpace(programWord().FindString(line)); first != "" && !isCompound && !slices.Contains(shellWords, first) {
		script = "exec " + strings.TrimLeft(script, " \t\n")
	}
	return []string{"sh", "-c", script}
}
