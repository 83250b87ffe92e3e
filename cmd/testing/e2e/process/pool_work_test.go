package process

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
)

// poolWork is a teamWork for the data that is stored from v1.2.0 on. Its team has limits per user,
// and a host of the same name with four GPUs. One GPU has failed, one is cordoned, and a drain of
// the host is planned.
//
//	TEAM-past      a private job that is only in the history
//	TEAM-requeued  a world that has reached its time limit twice
//	TEAM-given-up  an array that has ended at its first failure
//	TEAM-train     a private world with a log file, which has moved away from the failed GPU
//	TEAM-roles     a job of roles that has restarted once
//	TEAM-tasks     an array: task 0 has completed, 1 runs, 2 waits for its turn, and 3 is withdrawn
//	TEAM-part      a job that waits for task 2
//	TEAM-queued    a world with a changed priority, which waits for the GPU of its owner
//
// Frozen archives contain this work, so a later release needs new names for what it adds.
type poolWork struct {
	teamWork
	gpus *fakegpu.Machine
}

// poolScript holds the attempts that are in flight until they get SIGUSR1. Later ones complete.
const poolScript = `trap 'exit 0' USR1
echo "attempt $MUSTER_ATTEMPT on GPU $CUDA_VISIBLE_DEVICES with umask $(umask)"
case $MUSTER_WORLD/$MUSTER_ATTEMPT in
*-given-up-*/* | *-roles-main-0/1) exit 17 ;;
*-requeued/* | *-train/[12] | *-roles-main-0/2 | *-tasks-1/1)
	for i in $(seq 600); do sleep 1; done; exit 1 ;;
esac
`

// poolKeys are in the state once a poolWork has begun. Each stands for one kind of stored data.
var poolKeys = []string{
	"pastJob", "totals", "private", "ulimits", "logFile", "requeues", "maxFailed", "jobRestart", "failures", "past",
	"taskHosts", "isPart", "move", "drainByNs", "needsOperator", "maxGpusPerUser", "stopIdleAfterNs",
	"maxGraceNs", "promoteAfterNs", "historyNs", "xidClasses",
}

// repairXid gets the class "repair". Its GPU therefore stays out after a reboot, so an archive
// behaves the same on the machine that has written it and on all others.
const repairXid = 109

func newPoolWork(t *testing.T, c *Cluster, team, dir string) poolWork {
	return poolWork{teamWork{c, t, team, dir}, fakegpu.New(t, 4)}
}

// archivedPoolWork returns the work whose tokens a directory has, after it has checked that work.
func archivedPoolWork(t *testing.T, c *Cluster, dir string) (all []poolWork) {
	tokens, _ := filepath.Glob(filepath.Join(dir, "*.token"))
	require.Equal(t, isOlderThanPoolWork(t), len(tokens) == 0)
	for _, token := range tokens {
		w := newPoolWork(t, c, strings.TrimSuffix(filepath.Base(token), ".token"), dir)
		w.requireWhole()
		all = append(all, w)
	}
	return all
}

// isOlderThanPoolWork reports whether a subtest of forEachArchive has v1.0.0 or v1.1.0.
func isOlderThanPoolWork(t *testing.T) bool {
	return strings.Contains(t.Name(), "72d4c91") || strings.Contains(t.Name(), "fdcbaa64")
}

// startHost starts the agent of a binary in a directory. Its state directory is relative to that,
// since an archive moves.
func (w poolWork) startHost(binary, dir string, flags ...string) *Program {
	agent := &Program{
		binary: binary,
		prefix: []string{"env", "-u", "CUDA_DEVICE_ORDER", w.gpus.Path(), "sh", "-c", `cd "$0" && exec "$@"`, dir},
	}
	agent.init(w.t, w.team)
	if binary == Binary(w.t) { // the last release shares its account without being asked
		flags = append(flags, "--user", ownUser)
	}
	agent.start(slices.Concat([]string{
		"host", "--servers", w.c.Addresses(), "--secret-file", w.c.access.SecretFile, "--advertise", "127.0.0.1",
		"--machine", w.team, "--label", "for=" + w.team, "--state-dir", w.team, "--slots", "8",
	}, w.gpus.Flags(), flags))
	w.c.joined(agent)
	return agent
}

// shows waits until the answer to the cluster's operator matches a pattern.
func (w poolWork) shows(pattern, line string) {
	w.t.Helper()
	pattern = strings.ReplaceAll(pattern, "TEAM", w.team)
	require.EventuallyWithT(w.t, func(t *assert.CollectT) {
		_, out, errs := w.c.Muster(append(w.words(line), "--secret-file", w.c.access.SecretFile)...)
		assert.Regexp(t, pattern, out, errs)
	}, patience, 100*time.Millisecond, line)
}

// begin submits the work with a binary. The host must have joined.
func (w poolWork) begin(binary string) {
	w.addMember()
	w.administer(fmt.Sprintf("cluster set max-grace=20m promote-after=36h history=8760h xid-classes=%d=repair", repairXid))
	w.administer("team set TEAM --max-gpus-per-user 1 --max-slots-per-user 7 --stop-idle-after 30d")
	w.shows("gpu=H100", "hosts TEAM")
	w.administer("cordon TEAM --gpu 3 --reason loud")

	// The shell gives each job a umask that no host has by itself.
	withUmask := filepath.Join(w.t.TempDir(), "muster")
	syscall.ForkLock.RLock() // a child of another test must not inherit the open file: "text file busy"
	err := os.WriteFile(withUmask, fmt.Appendf(nil, "#!/bin/sh\numask 037\nexec '%s' \"$@\"\n", binary), 0o700)
	syscall.ForkLock.RUnlock()
	require.NoError(w.t, err)
	submit := func(flags string, more ...string) {
		w.member(withUmask, "submit --on for=TEAM --cwd / --export A=b --grace 1s "+flags, append(more, "--", "sh", "-c", poolScript)...)
	}
	const restarts = " --restart all --backoff 10ms --replace-after 0s"

	submit("--name TEAM-past --private --gpus 1 --wait")
	w.run("world delete TEAM-past")
	submit("--name TEAM-requeued --time 1s --requeue-at-limit 1")
	submit("--name TEAM-given-up --array 0-2%1 --max-failed 1")
	submit("--name TEAM-train --private --gpus 1 --log-file /dev/null" + restarts)
	roles := filepath.Join(w.t.TempDir(), "roles.yaml")
	require.NoError(w.t, os.WriteFile(roles, []byte("roles: {main: {on-failure: restart-job, backoff: 10ms, replace-after: 0s}}"), 0o600))
	submit("--name TEAM-roles -f " + roles)
	submit("--name TEAM-tasks --array 0-3%1" + restarts)
	submit("--name TEAM-part --after TEAM-tasks-2")
	w.run("world stop TEAM-tasks-3")

	w.run("world wait TEAM-train --for live")
	w.shows("attempt 1 on GPU", "logs TEAM-train/0")
	gpu, err := strconv.Atoi(strings.Fields(w.run("logs TEAM-train/0"))[4])
	require.NoError(w.t, err)
	w.gpus.Xid(gpu, repairXid)
	for world, attempt := range poolRuns {
		w.shows(fmt.Sprintf("attempt %d on GPU", attempt), "logs TEAM-"+world+"/0")
		w.run("world wait --for live TEAM-" + world)
	}
	submit("--name TEAM-queued --gpus 1")
	w.run("world update TEAM-queued --priority -5")
	w.run("world wait TEAM-requeued --for ended")
	w.run("job wait TEAM-given-up --for ended")
	w.administer("drain TEAM --by 20h")
	w.requireWhole()
}

// poolRuns has the attempt of each world that is in flight.
var poolRuns = map[string]int{"train": 2, "roles-main-0": 2, "tasks-1": 1}

// requireWhole checks that the cluster still acts on each part of the work.
func (w poolWork) requireWhole() {
	w.t.Helper()
	w.shows(`TEAM-past .* Completed`, "jobs --team TEAM --since all")
	w.shows(`TEAM-queued .*user`, "queue")
	w.shows(`"priority": -5`, "world get TEAM-queued -o json")
	w.shows(`"private": true`, "world get TEAM-train -o json")
	w.shows(`TEAM-tasks-2`, "explain TEAM-part")
	w.shows(`"drainInNs": "[1-9]`, "hosts TEAM -o json")
	w.shows(`(?s)history +8760h.*xid-classes +109=repair`, "cluster settings")
	w.requireGPUsOut()
}

func (w poolWork) requireGPUsOut() {
	w.t.Helper()
	w.shows(fmt.Sprintf(`(?s)Xid %d.*loud`, repairXid), "hosts TEAM -o json")
}

// release lets the programs complete that are still in flight.
func (w poolWork) release() {
	for world := range poolRuns {
		w.shows("to 1 of 1 ", "world signal TEAM-"+world+" USR1")
	}
}

// finish withdraws the drain, and waits for the end of the work. The host must have joined.
func (w poolWork) finish() {
	w.administer("uncordon TEAM")
	for _, name := range []string{"train", "roles", "part", "queued"} {
		w.run("wait TEAM-" + name)
	}
	w.shows(`0 +Completed +0\n1 +Completed +0\n2 +Completed +0\n3 +Stopped`, "job get TEAM-tasks --tasks")
	w.shows(`on GPU [0-2] with umask 0037`, "logs TEAM-queued/0")
	w.requireGPUsOut()
}

// keepRecords stores the records of a state file, as the release prints them, beside that file.
func keepRecords(t *testing.T, file string) {
	text := recordsOf(t, file)
	for _, key := range slices.Concat(poolKeys, batchKeys, deferredKeys) {
		assert.True(t, strings.Contains(text, `"`+key+`":`), "the archive lacks a kind of data: %s", key)
	}
	require.False(t, t.Failed())
	require.NoError(t, os.WriteFile(file+".records", []byte(text), 0o600))
}

// requireRecords checks that this binary reads each value that the release has printed.
func requireRecords(t *testing.T, file string) {
	if isOlderThanPoolWork(t) {
		return
	}
	kept, err := os.ReadFile(file + ".records")
	require.NoError(t, err)
	require.Empty(t, lostValues("", decodedAll(t, string(kept)), decodedAll(t, recordsOf(t, file))))
}

// decodedAll returns the values of a sequence of JSON documents.
func decodedAll(t *testing.T, text string) (values []any) {
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var value any
		require.NoError(t, decoder.Decode(&value))
		values = append(values, value)
	}
	return values
}

func recordsOf(t *testing.T, file string) string {
	return printed(t, exec.Command(Binary(t), "state", "inspect", file, "-o", "json"))
}
