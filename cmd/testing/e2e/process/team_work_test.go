package process

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/transport/client"
	"muster/transport/tlsconf"
)

// teamWork is the work of one team, which a release begins and this binary must finish. All of it
// runs one uploaded script, with a variable of its submitter:
//
//	TEAM-rl      a job of roles: one has completed, two run, and one waits for the trainer
//	TEAM-sweep   an array: task 0 has completed, 1 has failed, 2 runs, and 3 waits for its turn
//	TEAM-after   a job that waits for the array
//	TEAM-queued  a world that waits since the trainer holds one of the team's two GPUs
//
// The team TEAM-past has only usage, which therefore no longer grows. Frozen archives contain this
// work, so a later release needs new names for what it adds.
type teamWork struct {
	c    *Cluster
	t    *testing.T
	team string
	dir  string // has the tokens
}

// teamHost are the flags of a host with room for two teams.
var teamHost = []string{"--slots", "24", "--devices", "g0,g1,g2,g3", "--label", "for=teams", "--advertise", "127.0.0.1"}

// teamScript holds the first attempt of the trainer and of task 2 until it gets SIGUSR1.
const teamScript = `trap 'exit 0' USR1
test -e checkpoint && copy=used || copy=new
touch checkpoint
echo "attempt $MUSTER_ATTEMPT in a $copy copy with $RATE"
case $MUSTER_WORLD/$MUSTER_ATTEMPT in
*-sweep-1/*) exit 17 ;;
*-trainer-0/1 | *-sweep-2/1 | *-rollout-*) for i in $(seq 600); do sleep 1; done; exit 1 ;;
esac
`

const teamJob = `
roles:
  prepare: {}
  trainer: {gpus: 1, after: {prepare: completed}}
  rollout: {replicas: 2, preemptible: true, after: {trainer: live}}
  report: {after: {trainer: completed}}
primary: report
`

func (w teamWork) tokenFile() string { return filepath.Join(w.dir, w.team+".token") }

// words splits a command line, and fills in the team.
func (w teamWork) words(line string) []string {
	return strings.Fields(strings.ReplaceAll(line, "TEAM", w.team) + " --timeout 1m")
}

// member runs a verb of a binary as the team's member. It runs in the root directory, since a job
// stores that of its submitter.
func (w teamWork) member(binary, line string, more ...string) string {
	w.t.Helper()
	s := shell{w.t, w.c.Addresses(), "/", []string{"MUSTER_TOKEN_FILE=" + w.tokenFile()}}
	cmd := s.command(append(w.words(line), more...)...)
	cmd.Path = binary
	return printed(w.t, cmd)
}

func (w teamWork) run(line string) string {
	w.t.Helper()
	return w.member(Binary(w.t), line)
}

func (w teamWork) administer(line string) string {
	w.t.Helper()
	return w.c.must(append(w.words(line), "--secret-file", w.c.access.SecretFile)...)
}

func (w teamWork) addMember() {
	token := w.administer("access add TEAM-member --role operator --team TEAM --lasting")
	require.NoError(w.t, tlsconf.WritePrivate(w.tokenFile(), token+"\n"))
}

// begin submits the work with a binary. The cluster needs a teamHost.
func (w teamWork) begin(binary string) {
	past := teamWork{w.c, w.t, w.team + "-past", w.dir}
	past.addMember()
	past.member(binary, "submit --wait --name TEAM --gpus 1 --on for=teams --export NONE --restart all --backoff 100ms",
		"--", "sh", "-c", "sleep 0.2; test $MUSTER_ATTEMPT = 2")
	past.run("world delete TEAM")

	w.addMember()
	w.administer("team set TEAM --gpus 2 --max-gpus 3 --slots 8 --max-slots 9 --weight 5 --default-time 12h --max-time 7d")
	project := withProject(w.t, w.c, teamScript+"# "+w.team)
	project.write("job.yaml", teamJob)
	submit := func(flags string, more ...string) {
		w.member(binary, "submit --on for=teams --export RATE=0.25 --restart all --backoff 10ms --give-up-on 17 --replace-after 0s "+flags,
			append(more, "--upload", project.dir, "--", "sh", "train.sh")...)
	}
	submit("--name TEAM-rl -f " + filepath.Join(project.dir, "job.yaml"))
	submit("--name TEAM-sweep --array 0-3%1")
	submit("--name TEAM-after --after-any TEAM-sweep")
	for _, world := range []string{"rl-trainer-0", "rl-rollout-0", "rl-rollout-1", "sweep-2"} {
		w.run("world wait --for live TEAM-" + world)
		w.prints(world, 1, "new")
	}
	submit("--name TEAM-queued --gpus 2")
}

// prints waits for the line of teamScript in the last attempt of a world.
func (w teamWork) prints(world string, attempt int, copyIs string) {
	w.t.Helper()
	w.c.logsShow(fmt.Sprintf(`(?m)^attempt %d in a %s copy with 0\.25$`, attempt, copyIs),
		w.team+"-"+world+"/0", "--secret-file", w.c.access.SecretFile)
}

// answers returns the JSON of some queries that describe the work, by their command lines.
func (w teamWork) answers() map[string]any {
	answers := map[string]any{}
	for _, line := range []string{
		"team list", "usage --since all --team TEAM-past", "job get TEAM-rl", "job get TEAM-sweep", "job get TEAM-sweep --tasks", "job get TEAM-after",
	} {
		answers[line] = decoded(w.t, w.administer(line+" -o json"))
	}
	return answers
}

// requireWhole checks that the work is as it was at some earlier answers.
func (w teamWork) requireWhole(earlier any) {
	w.t.Helper()
	require.Empty(w.t, lostValues("", earlier, w.answers()))
	require.Regexp(w.t, w.team+"-queued .*team", w.run("queue"))

	// A host may have the upload in its cache, so only a download shows that the servers have it.
	sdk, err := client.New(client.Config{Servers: strings.Split(w.c.Addresses(), ","), TokenFile: w.tokenFile()})
	require.NoError(w.t, err)
	defer sdk.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	require.NoError(w.t, sdk.Cluster().DownloadArchive(ctx, w.team+"-queued", 0, io.Discard))
}

// release lets the programs complete that still run their first attempt.
func (w teamWork) release() {
	w.run("world signal TEAM-rl-trainer-0 USR1")
	w.run("world signal TEAM-sweep-2 USR1")
}

// finish waits for the end of the work. The programs that were running must end in some attempt,
// in a copy that was "new" or "used" at its start.
func (w teamWork) finish(attempt int, copyIs string) {
	for _, name := range []string{"rl", "after", "queued"} {
		w.run("job wait TEAM-" + name)
	}
	require.Regexp(w.t, `0 +Completed +0\n1 +Failed +17\n2 +Completed +0\n3 +Completed +0$`, w.run("job get TEAM-sweep --tasks"))
	for _, world := range []string{"rl-trainer-0", "sweep-2"} {
		w.prints(world, attempt, copyIs)
	}
	for _, world := range []string{"rl-report-0", "sweep-3", "after-main-0", "queued"} {
		w.prints(world, 1, "new")
	}
	for _, world := range []string{"rl-prepare-0", "sweep-0", "sweep-1"} {
		history := w.run("world history TEAM-" + world)
		require.Equal(w.t, 1, strings.Count(history, "rank 0 ended"), history)
	}
}

func decoded(t *testing.T, text string) (value any) {
	require.NoError(t, json.Unmarshal([]byte(text), &value), text)
	return value
}

// lostValues returns the values of a JSON document that a later one lacks. It allows new keys, and
// ignores the clocks, the number of the state, and text for people. The account of a job may grow.
func lostValues(path string, earlier, later any) (lost []string) {
	// Only the whole can be compared, since the latest time changes its part when a step or a failure
	// explains it. An account that has not grown must be the same.
	if strings.HasSuffix(path, ".account") && totalMs(later) > totalMs(earlier) {
		return nil
	}
	switch earlier := earlier.(type) {
	case map[string]any:
		object, _ := later.(map[string]any)
		for key, value := range earlier {
			if !slices.Contains([]string{"number", "nowUnixMs", "sinceNs", "atNs", "reason"}, key) {
				lost = append(lost, lostValues(path+"."+key, value, object[key])...)
			}
		}
		return lost
	case []any:
		if array, _ := later.([]any); len(array) == len(earlier) {
			for i := range earlier {
				lost = append(lost, lostValues(fmt.Sprintf("%s[%d]", path, i), earlier[i], array[i])...)
			}
			return lost
		}
	default:
		if earlier == later {
			return nil
		}
	}
	return []string{fmt.Sprintf("%s was %v, and is %v", path, earlier, later)}
}

// totalMs returns the whole of an account in JSON, or 0 if there is none.
func totalMs(account any) uint64 {
	object, _ := account.(map[string]any)
	text, _ := object["totalMs"].(string) // as each number of 64 bits
	ms, _ := strconv.ParseUint(text, 10, 64)
	return ms
}

func TestLostValues_AnAccountMayOnlyGrow(t *testing.T) {
	earlier := decoded(t, `{"account": {"totalMs": "5", "runningMs": "5"}}`)
	require.Empty(t, lostValues("", earlier, decoded(t, `{"account": {"totalMs": "9", "stuckMs": "9"}}`)))
	for _, account := range []string{`{"totalMs": "4", "runningMs": "4"}`, `{"totalMs": "5", "stuckMs": "5"}`, `null`} {
		require.NotEmpty(t, lostValues("", earlier, decoded(t, `{"account": `+account+`}`)), account)
	}
}

func TestLostValues(t *testing.T) {
	earlier := decoded(t, `{"number": 1, "teams": [{"gpus": 2}]}`)
	require.Empty(t, lostValues("", earlier, decoded(t, `{"number": 2, "teams": [{"gpus": 2, "new": 1}]}`)))
	for _, teams := range []string{`[{"gpus": 3}]`, `[{"gpus": "2"}]`, `[{}]`, `[]`, `null`} {
		require.Len(t, lostValues("", earlier, decoded(t, `{"teams": `+teams+`}`)), 1, teams)
	}
}
