package submit

import (
	"cmp"
	"os"
	"os/exec"
	"slices"
	"strings"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// Often only the login node has the links of `muster links`. On a host, sbatch would then be
// missing, or belong to the Slurm that is being replaced. So a shell gets links of its own, if its
// caller's sbatch is this program.

// askForLinks sets slurm.LinksVariable if the caller has the links.
func askForLinks(program *musterv1.Exec) {
	own, _ := os.Executable()
	sbatch, _ := exec.LookPath("sbatch")
	ownFile, _ := os.Stat(own)
	sbatchFile, _ := os.Stat(sbatch)
	if !os.SameFile(ownFile, sbatchFile) { // also if one of them is missing
		return
	}
	program.Variables = append(program.Variables, &musterv1.Label{Key: slurm.LinksVariable, Value: strings.ToValidUTF8(own, "?")})
	slices.SortFunc(program.Variables, func(a, b *musterv1.Label) int { return cmp.Compare(a.Key, b.Key) })
}

// linksScript precedes enterScript. An agent that cannot offer its binary leaves the caller's path
// in the variable, which its host may lack. A subshell keeps the user's variables from being
// overwritten.
func linksScript() string {
	const script = `if [ -n "$VARIABLE" ] && [ -n "$MUSTER_PREEMPTED" ] && (
	binary=$(command -v "$VARIABLE" || command -v muster) && command -p mkdir -p "LINKS" || exit
	for name in NAMES; do command -p ln -sf "$binary" "LINKS/$name" || exit; done
); then PATH=LINKS:$PATH; fi
unset VARIABLE
`
	return strings.NewReplacer(
		"VARIABLE", slurm.LinksVariable,
		"LINKS", "${MUSTER_PREEMPTED%/*}/"+slurm.CommandsDir,
		"NAMES", strings.Join(slurm.Commands, " "),
	).Replace(script)
}
