package keeper

import "strings"

// ShellHint returns a remedy if the name of a program is meant for a shell, or else "". The remedy
// begins with a semicolon.
func ShellHint(program string) string {
	name, _, isAssignment := strings.Cut(program, "=")
	switch {
	case strings.ContainsAny(program, " \t\n"):
		return "; no shell splits it into words: leave out the quotes, or put sh -c before it"
	case isAssignment && name != "" && !strings.ContainsAny(name, "/-."):
		return "; no shell sets that variable: give it to --env, or put env before it"
	}
	return ""
}
