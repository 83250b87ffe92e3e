package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
)

// everydayCell is a table cell that has a command, with the dagger of an unsupported command.
var everydayCell = regexp.MustCompile("\\| `([^`]+)`( †)?")

// everydayPool starts the cluster and hosts that the page assumes, and defines how a cell is run.
const everydayPool = `set -eu
export PATH=$PWD:$PATH XDG_CONFIG_HOME=$PWD/.config SHELL=/bin/sh
muster dev --election-timeout 2s >dev.log 2>&1 &
muster world list --timeout 1m
for host in gpu01 gpu02; do
	muster host --machine $host --devices 0-3 --state-dir $host >$host.log 2>&1 &
done
muster submit --procs 2 --procs-per-host 1 --distinct-hosts --hosts gpu01,gpu02 --wait --timeout 1m -- true
printf '#!/bin/sh\n' >train.sh
chmod +x train.sh

start_job() {
	rm -f started
	id=$(muster sbatch --parsable --time=1:00:00 --wrap 'trap "" USR1; touch started; exec sleep 1000')
	timeout 1m sh -c 'until test -e started; do sleep 0.05; done'
	muster world wait $id --for live --timeout 1m
}
end_job() { muster cancel $id --wait --timeout 1m; }
supported() { timeout 1m muster "$@"; }
interactive() { echo exit | timeout 1m script --quiet --return --command "muster $*" /dev/null; }
unsupported() { ! muster "$@"; }
`

// TestEverydayPage runs each command in the tables of everyday.md. A command that names a job gets
// a new job, so that the rows do not depend on each other.
func TestEverydayPage(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install bsdutils", "script", "--version")
	page, err := os.ReadFile("../../../deploy/docs/start/everyday.md")
	require.NoError(t, err)
	cells := everydayCell.FindAllStringSubmatch(string(page), -1)
	require.Greater(t, len(cells), 50, "the pattern misses commands")

	jobID := regexp.MustCompile(`\bID\b`)
	lines := []string{everydayPool}
	for _, cell := range cells {
		arguments := strings.TrimPrefix(cell[1], "muster ")
		run := "supported " + jobID.ReplaceAllLiteralString(arguments, "$id")
		lines = append(lines, "echo '== "+cell[1]+"'")
		switch {
		case cell[2] != "":
			lines = append(lines, "un"+run)
		case strings.HasPrefix(arguments, "shell "), strings.Contains(arguments, "--pty"):
			lines = append(lines, "interactive "+arguments)
		case strings.HasPrefix(arguments, "again "):
			lines = append(lines, "start_job", "end_job", run, "end_job")
		case jobID.MatchString(arguments):
			lines = append(lines, "start_job", run, "end_job")
		default:
			lines = append(lines, run)
		}
	}
	dir := t.TempDir()
	require.NoError(t, os.Symlink(process.Binary(t), filepath.Join(dir, "muster")))
	t.Log(enter(t, dir, strings.Join(lines, "\n")))
}
