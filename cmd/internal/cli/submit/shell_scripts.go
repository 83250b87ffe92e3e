package submit

import (
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The shell is an exec beside rank 0, whose program only holds the room. A FIFO in the directory of
// the run ties them together: the shell's parent is its one lasting writer, and the rank reads it
// until a shell has exited. So the caller can replace a shell that has died with the agent.
//
// If the caller is killed or cut off, its lease ends, and the leader stops the job.

// makeFIFO creates the FIFO, and inserts its path as $1. Both scripts begin with it, since either
// may run first. MUSTER_PREEMPTED is the only variable that shows an exec the run's directory.
const makeFIFO = `: "${MUSTER_PREEMPTED:?the host has no directory for this run}"
set -- "${MUSTER_PREEMPTED%/*}/shell" "$@"
command -p mkfifo -m 600 "$1" 2>/dev/null
`

// onlyRank0 puts all other ranks to sleep.
const onlyRank0 = `PATH=/usr/bin:/bin:$PATH
[ "${MUSTER_RANK:-$RANK}" = 0 ] || exec sleep 2147483647
`

// placeholderScript is the program of the ranks. It also opens the FIFO for writing, so it reads no
// end until a shell has exited. It then awaits that end, since the rank's exit would kill the
// shell's parent before that has passed on the exit code. The pause of 1 s lets a shell save its
// history, before the end of the rank kills it.
const placeholderScript = onlyRank0 + makeFIFO + `[ -p "$1" ] || { echo "cannot create $1"; exit 1; }
exec <>"$1"
while read -r line && [ "$line" != exited ]; do
	parent=$line
	trap 'kill -HUP "$parent" 2>/dev/null; sleep 1; exit 143' TERM
done
trap - TERM
exec 3<"$1"
exec <&3
while read -r line; do :; done`

// enterScript runs the shell that its argument names, or else the account's login shell. The shell
// does not inherit the FIFO, so its background processes cannot keep the job alive. If sh would
// drop variables of the rank, the host runs this script with bash, which then replaces sh or dash
// as the user's shell too.
const enterScript = makeFIFO + `[ -p "$1" ] || { echo "muster: cannot create $1; ask an operator to check this host"; exit 93; }
exec 3>"$1"
echo $$ >&3
trap : INT QUIT
for SHELL in "$2" "$( (getent passwd "$(id -u)" | cut -d: -f7) 2>/dev/null)" /bin/bash /bin/sh; do
	case $SHELL in */nologin | */false) continue ;; esac
	[ -f "$SHELL" ] && [ -x "$SHELL" ] && break
done
case $SHELL in */sh | */dash) SHELL=${BASH:-$SHELL} ;; esac
export SHELL
("$SHELL") 3>&-
code=$?
echo exited >&3
exit $code`

// checkTools precedes placeholderScript in an image, which may lack mkfifo or sleep.
const checkTools = `command -pv mkfifo >/dev/null && command -pv sleep >/dev/null || exit 127
`

// lacksTools reports whether a rank has ended in checkTools. The host itself reports a missing sh.
func lacksTools(world *musterv1.WorldView) bool {
	exit := world.GetFirstCause().GetExit()
	return world.GetSpec().GetExec().GetImage() != nil && exit.GetCode() == 127 && exit.GetFailure() == ""
}

// setPlaceholder makes placeholderScript the program of a world. It begins with the no-op
// ": muster shell", by which people recognize it in a list of jobs.
func setPlaceholder(spec *musterv1.WorldSpec) {
	script := placeholderScript
	if spec.Exec.Image != nil {
		script = checkTools + script
	}
	spec.Exec.Program = "/bin/sh"
	spec.Exec.Args = []string{"-c", ": muster shell\n" + script}
	if fsm.MaxSize(spec) > 1 { // the other ranks never end by themselves
		spec.FinishWithinNs = int64(5 * time.Second)
	}
}
