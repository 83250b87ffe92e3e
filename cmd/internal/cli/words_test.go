package cli

import (
	"bytes"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// jobCommands are those of a person who submits jobs. They say job, rank and GPU.
var jobCommands = []string{
	"submit", "shell", "jobs", "queue", "explain", "ps", "hosts", "wait", "cancel", "again", "requeue", "logs", "stats", "exec",
	"sbatch", "srun", "salloc", "squeue", "sacct", "scancel", "sinfo", "scontrol", "links",
}

// wordsOfTheAPI returns the words in a text that such a person does not know. The names of flags,
// settings, variables and commands are promised, so they do not count.
func wordsOfTheAPI(text string) []string {
	names := regexp.MustCompile(`--[a-z-]+|proc-timeout|ended-worlds|\w*_\w*|muster world`)
	words := regexp.MustCompile(`(?i)\b(world|place|proc|incarnation)s?\b`)
	return words.FindAllString(names.ReplaceAllString(text, ""), -1)
}

// assertSpeaksOfJobs checks the words that a command line has printed for people.
func assertSpeaksOfJobs(t *testing.T, line, printed string) {
	if slices.Contains(jobCommands, strings.Fields(line)[0]) && !strings.Contains(line, "-o json") {
		assert.Empty(t, wordsOfTheAPI(printed), "muster %s printed:\n%s", line, printed)
	}
}

func TestWords_OfHelp(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{"World", "procs"}, wordsOfTheAPI("World w has 2 procs; see --procs, WORLD_SIZE and 'muster world get'"))
	for _, command := range jobCommands {
		var help bytes.Buffer
		require.Zero(t, run(t.Context(), []string{command, "--help"}, strings.NewReader(""), &help, &help))
		assertSpeaksOfJobs(t, command+" --help", help.String())
	}
}

func TestWords_OfRefusedFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--array 0-99 --name " + strings.Repeat("n", 62): "too long for its tasks or replicas",
		"--procs 99999999":                 "ranks: the product",
		"--array 0-1 --mpirun --devices 1": "the processes on a host share",
		"--name 9lives":                    `invalid name "9lives"`,
	} {
		line := "submit --dry-run " + flags + " -- true"
		var printed bytes.Buffer
		assert.Equal(t, 2, run(t.Context(), strings.Fields(line), strings.NewReader(""), &printed, &printed), line)
		assert.Contains(t, printed.String(), want)
		assertSpeaksOfJobs(t, line, printed.String())
	}
}

// rewordedGoldens has the words that differ from those of the released golden files, by the
// beginning of the file's name. All else must stay, and so each column keeps its position.
var rewordedGoldens = map[string][][2]string{
	"explain_": {
		{`(?m)^world (train, generation 7: [SF])`, "job $1"}, // the live one has no program
		{`, incarnation \d+`, ""}, {`its world has ended`, "its job has ended"},
		{`: 2 in the pool, `, "; the pool has 2 hosts: "}, {`ago: world created`, "ago: created"},
	},
	"hosts":        {{`SLOTS`, "SLOTS-USED"}, {`DEVICES`, "GPUS-USED"}, {`WORLDS`, "JOBS"}, {`REPORT`, "LAST-REPORT"}},
	"ps_program":   {{`INCARNATION`, "ATTEMPT"}, {` 10\d `, " 1 "}, {`REPORT`, "LAST-REPORT"}},
	"stop_outcome": {{`PROC`, "RANK"}},
}

// inPresentWords returns the text of a golden file with its rewordings.
func inPresentWords(name, text string) string {
	for prefix, words := range rewordedGoldens {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		for _, pair := range words {
			text = regexp.MustCompile(pair[0]).ReplaceAllString(text, pair[1])
		}
		if name == "hosts" || name == "ps_program" {
			text = realigned(text)
		}
	}
	return text
}

// realigned pads the cells of a table again. The last column may contain double spaces.
func realigned(table string) string {
	header, body, _ := strings.Cut(table, "\n")
	names := strings.Fields(header)
	var rows [][]string
	for line := range strings.Lines(body) {
		rows = append(rows, regexp.MustCompile(`  +`).Split(strings.TrimSuffix(line, "\n"), len(names)))
	}
	var out render.Buffer
	out.Table(strings.Join(names, " "), rows)
	return out.String()
}

func TestWords_OfRefusedSpecs(t *testing.T) {
	t.Parallel()
	restart := &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, PauseNs: 1e9, MaxPauseNs: 1e9}
	for want, spec := range map[string]*musterv1.WorldSpec{
		"would have 1000000 groups of ranks": {ProcsPerHost: 1},
		"would run 1000000 ranks":            {ProcsPerHost: 1e6},
		"1000000 groups of ranks: at most":   {ProcsPerHost: 1, Restart: restart, Elastic: &musterv1.Elastic{MinProcs: 1, MaxProcs: 1e6}},
		"changes by whole hosts":             {ProcsPerHost: 7, Restart: restart, Elastic: &musterv1.Elastic{MinProcs: 1, MaxProcs: 1e6}},
	} {
		spec.World, spec.Exec, spec.Shape = "w", &musterv1.Exec{Program: "true"}, &musterv1.Shape{Dims: []uint32{1e6}}
		pool := fsmtest.NewPool(nil)
		upsert := &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{Meta: pool.Meta(), Spec: spec}}
		refusal := pool.Apply(&musterv1.Command{Body: upsert})[0].GetRefusal()
		text := render.ErrorText(errors.New(refusal.GetMessage()))
		assert.Contains(t, text, want)
		assert.Empty(t, wordsOfTheAPI(text), text)
	}
}
