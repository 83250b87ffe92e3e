package agent

import (
	"os"
	"regexp"
	"slices"

	"muster/cmd/internal/child/keeper"
)

// Muster finds a user's shell with a script for /bin/sh. On Debian that is dash, which drops each
// variable whose name is no identifier. Bash exports functions such as `module` under such names.
// So if a rank has such a variable, bash runs the script. The script then also starts bash for a
// user whose shell is sh.

// scriptName is the $0 that marks a shell-finding script, the agent's or that of `muster shell`.
const scriptName = "muster"

var plainVariable = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*=`)

// keepingVariables switches a shell-finding script from sh to bash if sh would drop variables.
func keepingVariables(spec keeper.Spec) keeper.Spec {
	const bash = "/bin/bash"
	isOwnScript := spec.Program == "/bin/sh" && len(spec.Args) >= 3 && spec.Args[0] == "-c" && spec.Args[2] == scriptName
	isDroppedBySh := func(variable string) bool { return !plainVariable.MatchString(variable) }
	if !isOwnScript || !slices.ContainsFunc(spec.Env, isDroppedBySh) {
		return spec
	}
	_, err := os.Stat(bash)
	hasBash := err == nil
	if spec.Container != nil {
		hasBash = spec.Container.Shell == bash
	}
	if hasBash {
		// With -p, bash passes functions on without defining them, and reads no BASH_ENV.
		// Without --norc, bash would read .bashrc if the agent was started through ssh.
		spec.Program = bash
		spec.Args = append([]string{"--norc", "-p"}, spec.Args...)
	}
	return spec
}
