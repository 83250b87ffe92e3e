package cli

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// This file has the table of all commands that take a job, with their result for each kind of job.
// Each kind is tried by its name and, unless it is a part of a job, by its number. Slurm's
// commands take only their own ids.

// A jobKind is a way to submit a job, and a way to name it or one of its parts.
type jobKind struct {
	name   string
	submit string // the arguments of submit; ROLES is a file with the roles a and b
	sbatch string // or else those of sbatch
	part   string // follows the job's name in the argument of a command
	world  string // follows the job's name in the name of the world, or of the first one
}

var jobKinds = []jobKind{
	{name: "plain", submit: "-- sleep"},
	{name: "elastic", submit: "--procs 1:2 --procs-per-host 1 --restart all -- sleep"},
	{name: "image", submit: "--image 127.0.0.1:1/sleep@sha256:" + strings.Repeat("1", 64)}, // its entry point
	{name: "shell", submit: "--label muster-attended=shell -- sleep"},                      // as `muster shell` creates it
	{name: "after", submit: "--after-any done -- sleep", world: "-main-0"},
	{name: "array", submit: "--array 0-2%2 -- sleep", world: "-0"},
	{name: "task", submit: "--array 0-2%2 -- sleep", part: "-1", world: "-1"},
	{name: "waiting", submit: "--array 0-2%2 -- sleep", part: "-2", world: "-2"}, // a task before its turn
	{name: "roles", submit: "-f ROLES", world: "-a-0"},
	{name: "replica", submit: "-f ROLES", part: "-b-0", world: "-b-0"},
	{name: "batch", sbatch: "--wrap sleep"},
}

// suiting returns the kind with the flags that a row needs.
func (k jobKind) suiting(row commandRow) jobKind {
	if row.needs == requeuedJob && k.submit != "-f ROLES" { // that file has the key
		k.submit = "--requeue " + k.submit
	}
	return k
}

// Sets of kinds.
const (
	single   = "plain image elastic shell batch " // jobs that are worlds
	ownWorld = single + "task replica "           // names of worlds
	oneWorld = ownWorld + "after "                // names that mean one world
	several  = "array roles "                     // jobs of several worlds
	ofRoles  = several + "after "                 // jobs that are no worlds
	parts    = "task waiting replica "            // parts of those
	anyKind  = oneWorld + several + "waiting"

	updatable = "plain image elastic shell task replica after " // oneWorld without a batch script
	wholeJob  = single + "after roles "                         // jobs that are one row for Slurm
)

// A cell is the result for some kinds: an exit code, and a pattern for the output and the errors.
// There $job is the name of the job, $name that of the job or part, and $world that of its world.
// $id is Slurm's id, such as 7 or 7_1.
type cell struct {
	kinds   string
	code    int
	pattern string
}

// goesOn is the code of a command that runs until the test has seen its output.
const goesOn = -1

// The job that a row needs.
const (
	sharedJob      = iota // it runs, and the command leaves it running
	ownJob                // it runs, and the command ends or resizes it
	requeuedJob           // it runs with --requeue, and the command requeues it
	securedJob            // it runs in a secured cluster, which the command needs
	sharedEndedJob        // it was canceled, and the command leaves it so
	endedJob              // it was canceled, and the command repeats or deletes it
)

// A commandRow is a command line, in which $arg stands for the name or the number. It may also
// have the words of a pattern.
type commandRow struct {
	line  string
	needs int
	cells []cell
}

// cellOf returns the result for a kind. TestCommands_HaveRowsForKindsOfJobs checks that it exists.
func (row commandRow) cellOf(kind string) cell {
	return row.cells[slices.IndexFunc(row.cells, func(c cell) bool { return slices.Contains(strings.Fields(c.kinds), kind) })]
}

var (
	awaitsTurn  = cell{"waiting", 1, `task $name waits for its turn; see 'muster explain $job'`}
	listsWorlds = cell{several, 1, `name one of them, as $job-[A-Z-]+; it now has $world, $job-(1|b-0)\n`}
	isOnlyPart  = cell{parts, 1, `it is only a part of a job; name job $job\n`}
	neverRan    = cell{"waiting", 1, `task $name is Stopped; the cluster keeps no ranks or output of it`}
	keepsScript = cell{"batch", 1, `job $job runs a batch script, which no update changes`}
	hasNoID     = cell{"replica", 1, `Invalid job id specified`} // only the tasks of an array have one
)

var commandRows = []commandRow{
	{"jobs $arg", sharedJob, []cell{{anyKind, 0, `\n$job +Live `}}},
	{"logs $arg", sharedJob, []cell{
		{oneWorld, 0, `output of $world\n`},
		{several, 0, `output of $world\n.*output of $job-(1|b-0)\n`},
		{"waiting", 0, awaitsTurn.pattern},
	}},
	{"logs $arg/0", sharedJob, []cell{{oneWorld, 0, `^output of $world\n$`}, listsWorlds, {"waiting", 0, awaitsTurn.pattern}}},
	{"stats $arg", sharedJob, []cell{
		{oneWorld, 0, `^$world: [12] ranks?, .*steps a second: last 7,`},
		{several, 0, `^$world: 1 rank, .*last 7,.*\n$job-(1|b-0): 1 rank, .*last 7,`},
		awaitsTurn,
	}},
	{"stats $arg -o csv", sharedJob, []cell{
		{oneWorld, 0, `^job,time,[^\n]*\n($world,[^\n]*\n)+$`},
		{several, 0, `^job,time,[^\n]*\n($world,[^\n]*\n)+($job-(1|b-0),[^\n]*\n)+$`},
		awaitsTurn,
	}},
	{"stats $arg --rank 0", sharedJob, []cell{{oneWorld, 0, `^$world: 1 rank, `}, listsWorlds, awaitsTurn}},
	{"stats $arg", sharedEndedJob, []cell{{oneWorld + several, 0, `^$world has no curves`}, neverRan}},
	{"explain $arg", sharedJob, []cell{
		{oneWorld + several, 0, `^(job|task|replica) $name, generation \d+: Live`},
		{"waiting", 0, `waits for its turn`},
	}},
	{"ps $arg", sharedJob, []cell{
		{oneWorld, 0, `0 +Alive`},
		{several, 0, `\n$world +0 +Alive .*\n$job-(1|b-0) +0 +Alive`},
		{"waiting", 0, awaitsTurn.pattern},
	}},
	{"exec $arg -- true", sharedJob, []cell{{oneWorld, 7, `beside $world\n`}, listsWorlds, awaitsTurn}},
	{"ssh-proxy $arg.muster", sharedJob, []cell{{oneWorld, 7, `beside $world\n`}, listsWorlds, awaitsTurn}},
	{"forward $arg 0:1", sharedJob, []cell{
		{oneWorld, 1, `'muster ssh-proxy $world.0' shows why`},
		listsWorlds,
		{"waiting", goesOn, `waiting to forward: task $name waits for its turn`},
	}},
	{"queue $arg", sharedJob, []cell{ // see also "queue selects…" below
		{"array", 0, `\n- +$job \(1 task\) .* its array runs at most 2 tasks at once`},
		{oneWorld + "roles waiting", 0, `^(No job|None of these jobs) waits`},
	}},
	{"view --world $arg", sharedJob, []cell{
		{oneWorld, 0, `$world\b`},
		{several, 0, `$world\b.*$job-(1|b-0)\b`},
		{"waiting", 0, `\nWORLD +STATUS[^\n]*\n+$`},
	}},
	{"address a --job $arg", sharedJob, []cell{
		{"roles", 0, `^127\.0\.0\.1\n$`},
		{"array after", 1, `job $job has no role "a": name one of main`},
		{single, 1, `it has no tasks or roles; 'muster world get'`},
		isOnlyPart,
	}},
	{"submit --export NONE --after $arg -- sleep", sharedJob, []cell{{anyKind, 0, `sleep-\d+\n`}}},

	{"world get $arg", sharedJob, []cell{{ownWorld + "waiting", 0, `^World: +$name\n`}, {ofRoles, 0, `^Job: +$job\n`}}},
	{"job get $arg", sharedJob, []cell{{ownWorld + "waiting", 0, `^World: +$name\n`}, {ofRoles, 0, `^Job: +$job\n`}}},
	{"job get $arg --tasks", sharedJob, []cell{
		{"array", 0, `\n2 +Pending`},
		{"roles after", 2, `job $job is not an array`},
		{single, 1, `it has no tasks or roles; omit --tasks`},
		isOnlyPart,
	}},
	{"world history $arg", sharedJob, []cell{
		{oneWorld, 0, `^generation \d+: Live`},
		{several, 0, `^World $world:\ngeneration \d+: Live.*\nWorld $job-(1|b-0):\ngeneration`},
		awaitsTurn,
	}},
	{"world history $arg", sharedEndedJob, []cell{
		{oneWorld, 0, `^generation \d+: Stopped`},
		{several, 0, `^World $world:\ngeneration \d+: Stopped.*\nWorld $job-(1|b-0):\ngeneration`},
		neverRan,
	}},
	{"world dump $arg", sharedJob, []cell{
		{oneWorld, 0, `^Rank 0 .*stack of $world\n`},
		{several, 0, `^World $world:\nRank 0 .*stack of $world\nWorld .*stack of $job-(1|b-0)\n`},
		awaitsTurn,
	}},
	{"world signal $arg USR1", sharedJob, []cell{
		{oneWorld, 0, `^Sent SIGUSR1 to [12] of [12] running`},
		{several, 0, `^$world: Sent SIGUSR1 to 1 of 1 running rank.\n$job-(1|b-0): Sent `},
		awaitsTurn,
	}},
	{"world signal $arg/0 USR1 -o json", sharedJob, []cell{{oneWorld, 0, `"delivered": 1`}, listsWorlds, awaitsTurn}},
	{"world label $arg a=b", sharedJob, []cell{
		{oneWorld, 0, `^Labels of world $world updated`},
		{several, 0, `^Labels of world $world updated.*world $job-(1|b-0) updated`},
		awaitsTurn,
	}},
	{"world update $arg --priority -1", sharedJob, []cell{
		{single + "task", 0, `^World $name has priority -1`},
		{"replica", 1, `it waits and restarts with its job; name job $job\n`},
		{ofRoles, 0, `^Job $name has priority -1`},
		awaitsTurn,
	}},
	{"world update $arg --time 2h", sharedJob, []cell{
		{oneWorld, 0, `^World $world has a time limit of 2h`},
		{"roles", 0, `^World $world has a time limit of 2h.*World $job-b-0 has`},
		{"array", 0, `warning: 1 later world will still get .*World $world has a time limit of 2h.*World $job-1 has`},
		awaitsTurn,
	}},
	{"world update $arg --env A=1", sharedJob, []cell{
		{updatable, 0, `^World $world has a new program`},
		keepsScript,
		{"roles", 0, `^muster: warning: only the current worlds .*World $world has a new program.*World $job-b-0 has`},
		{"array", 1, `1 later world would still start as submitted.*` + listsWorlds.pattern},
		awaitsTurn,
	}},
	{"world update $arg -- other", sharedJob, []cell{{updatable, 0, `^World $world has a new program`}, keepsScript, listsWorlds, awaitsTurn}},
	{"world restart $arg --all", sharedJob, []cell{
		{oneWorld, 0, `^Restarting [12] ranks? of world $world\.\n$`},
		{several, 0, `^Restarting 1 rank of world $world\.\nRestarting 1 rank of world $job-(1|b-0)\.\n$`},
		awaitsTurn,
	}},
	{"job scale $arg 2", ownJob, []cell{
		{"array after", 0, `^Job $job is scaled to 2`},
		{"roles", 1, `name one of a, b`},
		{single, 1, `cannot scale job $job: it has no tasks or roles`},
		isOnlyPart,
	}},

	{"requeue $arg", requeuedJob, []cell{
		{oneWorld + several, 0, `^Requeued $name\.\n$`},
		{"waiting", 0, `^Nothing to requeue: $name still waits\.\n$`},
	}},
	{"requeue --hold $arg", requeuedJob, []cell{
		{oneWorld + several, 0, `^Requeued and held $name\.\n$`},
		{"waiting", 0, `^Held $name, which was still waiting\.\n$`},
	}},
	{"hold $arg", ownJob, []cell{
		{wholeJob + "array replica", 0, `^Held job $job\. Its running ranks continue`},
		{"task", 0, `^Held task $name\. Its running ranks continue`},
		{"waiting", 0, `^Held task $name\.\n$`},
	}},
	{"release $arg", ownJob, []cell{{anyKind, 0, `^Nothing to release: (job $job|task $name) is not held\.\n$`}}},
	{"cancel $arg", ownJob, []cell{{anyKind, 0, `^Canceled (job|task|replica) $name\.`}}},
	{"world stop $arg", ownJob, []cell{{ownWorld + "waiting", 0, `\n$name +(Stopping|Ended)`}, {ofRoles, 0, `^Stopping job $job\.`}}},
	{"job stop $arg", ownJob, []cell{{ownWorld + "waiting", 0, `\n$name +(Stopping|Ended)`}, {ofRoles, 0, `^Stopping job $job\.`}}},

	{"watch $arg $job-0 --from $first", sharedEndedJob, []cell{ // a task that never ran has no events, but task 0 has
		{oneWorld, goesOn, `$world\b`},
		{several, goesOn, `$job-(1|b-0)\b`},
		{"waiting", goesOn, `$job-0\b`},
	}},
	{"wait $arg", sharedEndedJob, []cell{{anyKind, 1, `^(job|task|replica) $name is Stopped`}}},
	{"world wait $arg --for ended", sharedEndedJob, []cell{{anyKind, 0, `^(World|Job|task) $name is Stopped`}}},
	{"job wait $arg", sharedEndedJob, []cell{{anyKind, 1, `$name (\(generation \d+\) )?will not be completed: .* is Stopped`}}},
	{"again $arg", endedJob, []cell{
		{"plain image elastic batch after roles", 0, `^Job $job runs again`},
		{"array", 0, `^Job $job runs 3 tasks again`},
		{"shell", 1, "cannot run job $job again: it is a shell, .*`muster shell`"},
		isOnlyPart,
	}},
	{"world run-again $arg", endedJob, []cell{
		{"plain image elastic batch after roles", 0, `^(World|Job) $job runs again`},
		{"array", 0, `^Job $job runs 3 tasks again`},
		{"shell", 1, `it is a shell`},
		{parts, 1, `job $job`},
	}},
	{"job retry $arg", endedJob, []cell{
		{"array", 0, `^Job $job runs 3 tasks again`},
		{"after roles", 1, `it is no array`},
		{single, 1, `it has no tasks or roles; .*'muster again'`},
		isOnlyPart,
	}},
	{"world delete $arg", endedJob, []cell{{ownWorld, 0, `^World $name is deleted`}, {ofRoles, 0, `^Job $job is deleted`}, neverRan}},
	{"job delete $arg", endedJob, []cell{{ownWorld, 0, `^World $name is deleted`}, {ofRoles, 0, `^Job $job is deleted`}, neverRan}},

	{"sbatch --export NONE --dependency afterok:$id --wrap sleep", securedJob, []cell{
		{wholeJob + "array task waiting", 0, `^Submitted batch job \d+\n$`},
		{"replica", 0, `^Submitted batch job \d+\nsbatch: there is no job $id, so this one does not wait for it\n$`},
	}},
	{"srun --jobid $id true", sharedJob, []cell{ // the host of this test ends each exec at once
		{single + "task after", 1, `the job has ended or lost its first node; see 'muster explain $world'`},
		{"array", 1, `it is an array; name one element`},
		{"roles", 1, `only a job of sbatch, salloc or srun has steps`},
		{"waiting", 1, `Job is pending execution`},
		hasNoID,
	}},
	{"squeue -h -j $id -S i -o %i|%T|%R", sharedJob, []cell{
		{wholeJob + "task", 0, `^$id\|RUNNING\|a\n$`},
		{"array", 0, `^$id_0\|RUNNING\|a\n$id_1\|RUNNING\|a\n$id_2\|PENDING\|\(JobArrayTaskLimit\)\n$`},
		{"waiting", 0, `^$id\|PENDING\|\(JobArrayTaskLimit\)\n$`},
		{"replica", 0, `^$`},
	}},
	{"seff $id", sharedJob, []cell{
		{wholeJob + "task", 0, `^Job ID: $id\n.*State: RUNNING\n.*CPU Efficiency: [\d.]+% of .*still runs`},
		{"array", 0, `^Job ID: $id_0\n.*CPU Efficiency.*\nJob ID: $id_1\n.*CPU Efficiency.*has not started`},
		{"waiting", 0, `^Job ID: $id[^\n]*\n.*State: PENDING\n.*has not started`},
		{"replica", 1, `there is no job`},
	}},
	{"sacct -nXP -j $id -o JobID,State", sharedEndedJob, []cell{
		{wholeJob + "task waiting", 0, `^$id\|CANCELLED[^\n]*\n$`},
		{"array", 0, `^$id_0\|CANCELLED.*\n$id_1\|CANCELLED.*\n$id_2\|CANCELLED`},
		{"replica", 0, `^$`},
	}},
	{"scontrol show job $id", sharedJob, []cell{
		{wholeJob, 0, `^JobId=$id .*JobState=RUNNING `},
		{"array", 0, `ArrayJobId=$id ArrayTaskId=0 .*ArrayTaskId=1 .*ArrayTaskId=2 `},
		{"task", 0, `^JobId=\d+ ArrayJobId=\d+ ArrayTaskId=1 .*JobState=RUNNING `},
		{"waiting", 0, `^JobId=\d+ ArrayJobId=\d+ ArrayTaskId=2 .*JobState=PENDING `},
		hasNoID,
	}},
	{"scontrol update JobId=$id TimeLimit=180", ownJob, []cell{
		{wholeJob + "array task waiting", 0, `^$`},
		hasNoID,
	}},
	{"scontrol hold $id", ownJob, []cell{{wholeJob + "array task waiting", 0, `^$`}, hasNoID}},
	{"scontrol requeue $id", requeuedJob, []cell{
		{wholeJob + "task", 0, `^$`},
		{"array", 1, `^Job is pending execution for job $id\nChanged: $id_\[0-1\]\. Not changed: $id_2\.\n$`},
		{"waiting", 1, `^Job is pending execution for job $id\n$`},
		hasNoID,
	}},
	{"scancel -t running -s USR1 $id", sharedJob, []cell{
		{wholeJob + "array task", 0, `^$`},
		{"waiting replica", 1, hasNoID.pattern},
	}},
	{"scancel -v $id", ownJob, []cell{{wholeJob + "array task waiting", 0, `^scancel: Terminating job $id\n$`}, {"replica", 0, `^$`}}},
}

// takeNoJob lists all other commands. A group stands for the commands in it.
var takeNoJob = []string{
	"access", "alarm", "attend", "batch-node", "bench", "cluster", "cordon", "debug", "dev", "drain", "health", "host", "hosts", "remove-host",
	"job list", "job schema",
	"keep", "links", "login", "logout", "mpirun", "pin-image", "run", "sacctmgr", "salloc", "secret", "server", "setup", "shell", "sinfo",
	"ssh-config", "ssh-server", "start", "state", "status", "stop", "team", "ui", "uncordon", "usage", "version", "whoami", "world create", "world list",
}

func TestCommands_HaveRowsForKindsOfJobs(t *testing.T) {
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
		if cmd.HasSubCommands() {
			return
		}
		path := strings.TrimPrefix(cmd.CommandPath(), "muster ") + " "
		if slices.ContainsFunc(commandRows, func(row commandRow) bool { return strings.HasPrefix(row.line, path) }) {
			return
		}
		isListed := slices.ContainsFunc(takeNoJob, func(name string) bool { return strings.HasPrefix(path, name+" ") })
		namesJob := regexp.MustCompile(`JOB|WORLD`).MatchString(cmd.Use) && path != "world create "
		assert.True(t, isListed && !namesJob, "muster %shas no row in commandRows; add one, or list it in takeNoJob", path)
	}
	visit(newRoot(&base.Globals{}))

	for _, row := range commandRows {
		var kinds []string
		for _, c := range row.cells {
			kinds = append(kinds, strings.Fields(c.kinds)...)
		}
		assert.ElementsMatch(t, strings.Fields(anyKind), kinds, "%s needs one cell for each kind", row.line)
	}
	assert.Len(t, jobKinds, len(strings.Fields(anyKind)))
}

func TestCommands_TakeEachKindOfJob(t *testing.T) {
	need.RealTime(t) // a host has one second to confirm a signal
	t.Parallel()
	p, secured := newKindsPool(t, false), newKindsPool(t, true)
	for _, kind := range jobKinds {
		t.Run(kind.name, func(t *testing.T) {
			own := p
			if kind.sbatch != "" {
				own = secured
			}
			shared := own.share(t, kind)
			for _, row := range commandRows {
				if row.needs == securedJob {
					secured.try(t, row, kind, sharedJobs{}, false)
					continue
				}
				own.try(t, row, kind, shared, false)
				if kind.part == "" && strings.Contains(row.line, "$arg") {
					own.try(t, row, kind, shared, true)
				}
			}
		})
	}

	t.Run("queue selects the worlds of a job", func(t *testing.T) {
		p.must(t, "submit --export NONE --name other --on rack=none -- sleep")
		p.must(t, "submit --export NONE --name stuck --on rack=none --array 0-1 -- sleep")
		assert.Regexp(t, `^#.*\n\d +stuck-0 .*\n\d +stuck-1 .*$`, p.must(t, "queue stuck"))
		p.expect(t, "world signal stuck USR1", 1, `no task or replica of job stuck runs now: the job is Pending`)
	})
	t.Run("a wait outlasts the turn of a task", func(t *testing.T) {
		p.must(t, "submit --export NONE --name turns --array 0-1%1 -- sleep")
		p.awaitLive(t, "turns")
		p.expect(t, "world signal turns USR1 -o json", 0, `"world": "turns-0",\s+"result": {\s+"running": 1`)
		requireTimeout(t, "turns-1 waits for its turn", "--insecure", "--servers", p.server, "job", "wait", "turns-1")
		done := make(chan struct{})
		go func() {
			defer close(done)
			p.expect(t, "job wait turns-1 --for live", 0, `^Job turns-1 is Live`)
		}()
		p.expect(t, "cancel turns-0", 0, `^Canceled`)
		<-done
	})
}

// submit returns the name of a new job that runs. The name ends with "x", so that it is no part of
// another name. Only sbatch chooses the name itself.
func (p *kindsPool) submit(t *testing.T, kind jobKind) (job string) {
	if kind.sbatch != "" {
		job = "wrap-" + p.must(t, "sbatch --export NONE --parsable "+kind.sbatch)
	} else {
		job = p.must(t, "submit --export NONE --name j%jx "+strings.Replace(kind.submit, "ROLES", p.roles, 1))
	}
	p.awaitLive(t, job)
	return job
}

// sharedJobs are the jobs of one kind that several rows use.
type sharedJobs struct {
	running, ended string
	first          uint64 // the events of the ended job follow this number
}

func (p *kindsPool) share(t *testing.T, kind jobKind) sharedJobs {
	view, err := p.cluster.View(t.Context(), &musterv1.ViewRequest{Worlds: []string{"none"}})
	require.NoError(t, err)
	shared := sharedJobs{running: p.submit(t, kind), ended: p.submit(t, kind), first: view.Number}
	p.end(t, shared.ended)
	return shared
}

// try checks one cell of the table.
func (p *kindsPool) try(t *testing.T, row commandRow, kind jobKind, shared sharedJobs, byNumber bool) {
	var job string
	switch row.needs {
	case sharedJob:
		job = shared.running
		p.awaitLive(t, job) // an earlier row may have restarted it
	case ownJob, securedJob:
		job = p.submit(t, kind)
	case requeuedJob:
		job = p.submit(t, kind.suiting(row))
	case sharedEndedJob:
		job = shared.ended
	case endedJob:
		job = p.submit(t, kind)
		p.end(t, job)
	}
	arg, number := job+kind.part, regexp.MustCompile(`\d+`).FindString(job)
	if byNumber {
		arg = number
	}
	fill := strings.NewReplacer(
		"$id", number+regexp.MustCompile(`^-(b-)?`).ReplaceAllString(kind.part, "_"),
		"$arg", arg, "$job", job, "$name", job+kind.part, "$world", job+kind.world, "$first", fmt.Sprint(shared.first),
	).Replace
	want := row.cellOf(kind.name)
	p.expect(t, fill(row.line), want.code, fill(want.pattern))
}

// expect runs a command line, and checks its exit code and all that it prints.
func (p *kindsPool) expect(t *testing.T, line string, code int, pattern string) {
	want := regexp.MustCompile("(?s)" + pattern)
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	var printed lockedBuffer
	if code == goesOn {
		go func() {
			for ctx.Err() == nil && !want.MatchString(printed.String()) {
				time.Sleep(time.Millisecond)
			}
			cancel()
		}()
	}
	got := run(ctx, p.args(line), strings.NewReader(""), &printed, &printed)
	if code == goesOn && ctx.Err() != nil {
		got = goesOn
	}
	if got != code || !want.MatchString(printed.String()) {
		t.Errorf("muster %s: expected code %d and %q, got code %d and:\n%s", line, code, pattern, got, cmp.Or(printed.String(), "nothing"))
	}
	assertSpeaksOfJobs(t, line, printed.String())
}
