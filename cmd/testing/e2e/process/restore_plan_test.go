package process

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/statefile"
	"muster/cmd/testing/need"
	"muster/transport/client"
)

// plannedJob is a world of two ranks, each of which runs until the file RANK.exit has its code.
type plannedJob struct {
	c         *Cluster
	t         *testing.T
	name, dir string
}

func newPlannedJob(t *testing.T, c *Cluster, name string, flags ...string) *plannedJob {
	t.Helper()
	const script = `echo $$ >> $DIR/runs; until [ -s $DIR/$RANK.exit ]; do sleep 0.2; done
code=$(cat $DIR/$RANK.exit); rm $DIR/$RANK.exit; exit $code`
	return &plannedJob{c, t, name, c.create(t, name, 2, script, flags...)}
}

func (j *plannedJob) exit(rank, code int) {
	require.NoError(j.t, os.WriteFile(filepath.Join(j.dir, fmt.Sprint(rank, ".exit")), []byte(strconv.Itoa(code)), 0o600))
}

func (j *plannedJob) complete() {
	j.exit(0, 0)
	j.exit(1, 0)
	j.await("Completed", 2)
}

// running returns the programs that run.
func (j *plannedJob) running() (pids []int) {
	for _, text := range runsIn(j.dir) {
		if pid, _ := strconv.Atoi(text); alive(pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// await waits for a status, "" if the world is gone, and for a number of programs that have begun.
func (j *plannedJob) await(status string, runs int) {
	j.t.Helper()
	j.c.Eventually(fmt.Sprintf("%s to be %q after %d runs", j.name, status, runs), func() bool {
		_, out, _ := j.c.Muster("world", "get", j.name)
		return regexp.MustCompile(`Status: +(\w+)|$`).FindStringSubmatch(out)[1] == status && len(runsIn(j.dir)) == runs
	})
}

// restorePlan is the JSON of `state restore --plan`.
type restorePlan struct {
	Worlds                    []statefile.Effect
	EndedPrograms, EndedProcs uint32
	Unknown                   []string
}

func (c *Cluster) plan(t *testing.T, file string) (plan restorePlan, byWorld map[string]statefile.Effect) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(c.must("state", "restore", file, "--plan", "-o", "json")), &plan))
	byWorld = map[string]statefile.Effect{}
	for _, e := range plan.Worlds {
		byWorld[e.World] = e
	}
	return plan, byWorld
}

// TestRestorePlan_AgreesWithWhatHappens: jobs of each policy go on in several ways after a save.
func TestRestorePlan_AgreesWithWhatHappens(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	agent, _ := startHost(t, c, "a", "--slots", "64")
	all, rank := []string{"--restart", "all", "--backoff", "10ms"}, []string{"--restart", "rank", "--backoff", "10ms"}
	keep := []string{"--on-failure", "keep", "--eviction", "never"}
	completes := (*plannedJob).complete
	oneCompletes := func(j *plannedJob) {
		j.exit(1, 0)
		c.Eventually("an exit", func() bool { return strings.Contains(c.history(j.name), " ended: on ") })
	}
	oneFails := func(status string, runs int) func(*plannedJob) {
		return func(j *plannedJob) { j.exit(1, 1); j.await(status, runs) }
	}
	stops := func(j *plannedJob) { c.must("world", "stop", j.name); j.await("Stopped", 2) }
	begins := func(j *plannedJob) { j.await("Live", 2) }
	waits := []string{"--on", "comes=later"}
	cases := []struct {
		name    string
		flags   []string
		since   func(*plannedJob) // the save
		outcome string
		ended   int // programs
		status  string
		runs    int // in all
	}{
		{"untouched", all, begins, "", 0, "Live", 2},
		{"completed", nil, completes, "stays ended", 0, "Completed", 2},
		{"completed-all", all, completes, "stays ended", 0, "Completed", 2},
		{"completed-rank", rank, completes, "stays ended", 0, "Completed", 2},
		{"completed-keep", keep, completes, "stays ended", 0, "Completed", 2},
		{"failed", nil, oneFails("Failed", 2), "stays ended", 0, "Failed", 2},
		{"stopped-all", all, stops, "stays ended", 0, "Stopped", 2},
		{"half", nil, oneCompletes, "", 0, "Live", 2},
		{"half-all", all, oneCompletes, "", 0, "Live", 2},
		{"half-rank", rank, oneCompletes, "", 0, "Live", 2},
		{"half-keep", keep, oneCompletes, "", 0, "Live", 2},
		{"failed-keep", keep, oneFails("Unhealthy", 2), "unhealthy", 0, "Unhealthy", 2},
		{"restarted-all", all, oneFails("Live", 4), "held", 2, "Pending", 4},
		{"restarted-rank", rank, oneFails("Live", 3), "held", 1, "Starting", 3},
		{"waited-and-completed", waits, completes, "stays ended", 0, "Completed", 2},
		{"waited-and-runs", waits, begins, "held", 2, "Pending", 2},
		{"still-waits", []string{"--on", "comes=never"}, func(*plannedJob) {}, "", 0, "Pending", 0},
	}
	jobs := map[string]*plannedJob{}
	for _, one := range cases {
		jobs[one.name] = newPlannedJob(t, c, one.name, one.flags...)
	}
	replaced := newPlannedJob(t, c, "replaced")
	replaced.complete()
	for _, one := range cases {
		if !strings.Contains(one.name, "wait") {
			begins(jobs[one.name])
		}
	}
	file := filepath.Join(t.TempDir(), "older.state")
	c.must("state", "save", file)
	second, _ := startHost(t, c, "b", "--slots", "4", "--label", "comes=later")
	for _, one := range cases {
		one.since(jobs[one.name])
	}
	created, replaced := newPlannedJob(t, c, "created"), newPlannedJob(t, c, "replaced", "--replace")
	begins(created)
	begins(replaced)

	plan, effects := c.plan(t, file)
	text := c.must("state", "restore", file, "--plan")
	require.Regexp(t, `(?m)^completed-all +Completed +stays ended +0 +it has ended since the backup, and stays Completed$`, text)
	require.Contains(t, text, "This ends 9 running programs.")
	require.Equal(t, restorePlan{Worlds: plan.Worlds, EndedPrograms: 9, EndedProcs: 4, Unknown: []string{}}, plan)
	before := map[string][]int{}
	for name, j := range jobs {
		before[name] = j.running()
	}
	c.must("state", "restore", file, "--yes")
	for _, one := range cases {
		require.Equal(t, one.outcome, effects[one.name].Outcome, one.name)
		require.EqualValues(t, one.ended, effects[one.name].EndedPrograms, one.name)
		jobs[one.name].await(one.status, one.runs)
	}
	for j, status := range map[*plannedJob]string{created: "", replaced: "Completed"} {
		require.Equal(t, "gone", effects[j.name].Outcome)
		require.EqualValues(t, 2, effects[j.name].EndedPrograms)
		j.await(status, 2)
		c.Eventually("the programs of "+j.name+" to end", func() bool { return len(j.running()) == 0 })
	}
	for _, one := range cases {
		c.Eventually(fmt.Sprintf("%d programs of %s to end", one.ended, one.name), func() bool {
			ended := 0
			for _, pid := range before[one.name] {
				if !alive(pid) {
					ended++
				}
			}
			return ended == one.ended
		})
	}
	require.Contains(t, c.must("release", "--restored"), "Released 3 jobs.")
	for name, runs := range map[string]int{"restarted-all": 6, "restarted-rank": 4, "waited-and-runs": 4} {
		jobs[name].await("Live", runs)
	}
	require.Zero(t, agent.Stop())
	require.Zero(t, second.Stop())
}

// TestRestorePlan_NothingIsLeft: no host or process is there to report that a world has ended. It
// does not stay Live all the same.
func TestRestorePlan_NothingIsLeft(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	empty := filepath.Join(t.TempDir(), "empty.state")
	c.must("state", "save", empty)
	agent, _ := startHost(t, c, "a", "--slots", "4")
	fails := newPlannedJob(t, c, "fails", "--replace-after", "1s")
	again := newPlannedJob(t, c, "again", "--restart", "all", "--replace-after", "0s")
	c.must("world", "create", "joins", "--procs", "1", "--eviction", "never")
	joins := &plannedJob{c, t, "joins", t.TempDir()}
	member, err := c.Client().Join(t.Context(), client.MemberConfig{World: "joins"})
	require.NoError(t, err)
	fails.await("Live", 2)
	again.await("Live", 2)
	file := filepath.Join(t.TempDir(), "older.state")
	c.must("state", "save", file)
	fails.complete()
	again.complete()
	require.NoError(t, member.Complete(t.Context()))
	require.Zero(t, agent.Stop())
	c.must("state", "restore", empty, "--yes") // the cluster forgets those ends

	_, effects := c.plan(t, file)
	for name, outcome := range map[string]string{"fails": "fails", "again": "held", "joins": "unhealthy"} {
		require.Equal(t, outcome, effects[name].Outcome, name)
	}
	c.must("state", "restore", file, "--yes")
	fails.await("Failed", 2)
	joins.await("Unhealthy", 0)
	again.await("Pending", 2)
	other, _ := startHost(t, c, "b")
	c.must("release", "--restored")
	again.await("Live", 4)
	require.Zero(t, other.Stop())
}

// TestRestorePlan_WorldEndsInTheFile: the cluster is behind the file after an earlier restore.
func TestRestorePlan_WorldEndsInTheFile(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	agent, _ := startHost(t, c, "a", "--slots", "4")
	empty := filepath.Join(t.TempDir(), "empty.state")
	c.must("state", "save", empty)
	ended := newPlannedJob(t, c, "ended", "--restart", "all", "--backoff", "10ms")
	const slowToStop = `trap 'until [ -e $DIR/end ]; do sleep 0.1; done; exit' TERM; echo $$ >> $DIR/runs; while :; do sleep 0.1; done`
	dir := c.create(t, "stopping", 2, slowToStop, "--restart", "all", "--backoff", "10ms", "--grace", "1m")
	stopping := &plannedJob{c, t, "stopping", dir}
	ended.await("Live", 2)
	stopping.await("Live", 2)
	older, newer := filepath.Join(t.TempDir(), "older.state"), filepath.Join(t.TempDir(), "newer.state")
	c.must("state", "save", older)
	ended.complete()
	c.must("world", "stop", "stopping")
	c.must("state", "save", newer)
	touch(t, stopping.dir, "end")
	stopping.await("Stopped", 2)
	c.must("state", "restore", empty, "--yes") // the cluster forgets those ends
	c.must("state", "restore", older, "--yes")
	ended.await("Pending", 2)
	stopping.await("Pending", 2)
	c.must("release", "--restored")
	ended.await("Live", 4)
	stopping.await("Live", 4)

	_, effects := c.plan(t, newer)
	c.must("state", "restore", newer, "--yes")
	for j, status := range map[*plannedJob]string{ended: "Completed", stopping: "Stopped"} {
		require.Equal(t, "ends", effects[j.name].Outcome)
		require.EqualValues(t, 2, effects[j.name].EndedPrograms)
		require.Contains(t, effects[j.name].Detail, "will be shown as "+status)
		j.await(status, 4)
		c.Eventually("the programs of "+j.name+" to end", func() bool { return len(j.running()) == 0 })
	}
	require.Zero(t, agent.Stop())
}

// TestRestorePlan_OnAnEmptyCluster: the plan names both possibilities for each job.
func TestRestorePlan_OnAnEmptyCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	agent, _ := startHost(t, c, "a", "--slots", "8")
	runs, fails := newPlannedJob(t, c, "runs"), newPlannedJob(t, c, "fails")
	again := newPlannedJob(t, c, "again", "--restart", "all")
	newPlannedJob(t, c, "waits", "--on", "comes=never")
	for _, j := range []*plannedJob{runs, fails, again} {
		j.await("Live", 2)
	}
	file := filepath.Join(t.TempDir(), "last.state")
	c.must("state", "save", file)
	fails.complete()
	again.complete()
	later := newPlannedJob(t, c, "later")
	later.await("Live", 2)
	c.loseAll("--await-restore")

	plan, effects := c.plan(t, file)
	for name, detail := range map[string]string{
		"runs": "it continues if its processes still run", "fails": "otherwise it will be shown as Failed",
		"again": "otherwise it is held until you release it",
	} {
		require.Equal(t, "unknown", effects[name].Outcome, name)
		require.Contains(t, effects[name].Detail, detail)
	}
	require.Equal(t, "held", effects["waits"].Outcome)
	require.Contains(t, plan.Unknown[0], "started after the backup will be stopped")
	require.Contains(t, c.must("state", "restore", file, "--plan"), plan.Unknown[0])
	c.must("state", "restore", file, "--yes")
	fails.await("Failed", 2)
	again.await("Pending", 2)
	require.Contains(t, c.must("release", "--restored"), "Released 2 jobs.")
	again.await("Live", 4)
	runs.await("Live", 2)
	require.Len(t, runs.running(), 2)
	c.Eventually("the later programs to end", func() bool { return len(later.running()) == 0 })
	require.Zero(t, agent.Stop())
}
