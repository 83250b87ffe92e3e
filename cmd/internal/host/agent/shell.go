package agent

import (
	"os"
	"regexp"
	"slices"

	"muster/cmd/internal/child/keeper"
)

// Muster finds a user's shell with a script for /bin/sh. On Debian that is dash, which drops each
// variable whose name is no identifier. Bash exports functions such as `module` under such names.
// So if a rank has any, bash runs these scripts, and they then choose it instead of sh, too.

// scriptName is the $0 of those scripts, also of the one that `muster shell` sends.
const scriptName = "muster"

var plainVariable = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*=`)

// keepingVariables lets bash run one of those scripts if sh would lose variables.
func keepingVariables(spec keeper.Spec) keeper.Spec {
	const bash = "/bin/bash"
	isOwnScript := spec.Program == "/bin/sh" && len(spec.Args) >= 3 && spec.Args[0] == "-c" && spec.Args[2] == scriptName
	isOdd := func(variable string) bool { return !plainVariable.MatchString(variable) }
	if !isOwnScript || !slices.ContainsFunc(spec.Env, isOdd) {
		return spec
	}
	_, err := os.Stat(bash)
	hasBash := err == nil
	if spec.Container != nil {
		hasBash = spec.Container.Shell == bash
	}
	if hasBash {
		// With -p, bash passes functions on without defining them, and reads no BASH_ENV.
		// It would read .bashrc if the agent was started through ssh.
		spec.Program = bash
		spec.Args = append([]string{"--norc", "-p"}, spec.Args...)
	}
	return spec
}
