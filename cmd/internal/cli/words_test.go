package cli

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// jobCommands are those of a person who submits jobs. They say job, rank and GPU.
var jobCommands = []string{"submit", "shell", "jobs", "queue", "explain", "ps", "hosts", "wait", "cancel", "again", "logs", "exec"}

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
		"--procs 1000000 --procs-per-host 1":             "groups of ranks: at most",
		"--procs 1000000 --procs-per-host 1000000":       "would run 1000000 ranks",
		"--procs 1:1000000 --procs-per-host 1":           "so raise --procs-per-host",
		"--procs 99999999":                               "ranks: the product",
		"--mpirun --devices 1":                           "use --gpus",
		"--name 9lives":                                  `invalid name "9lives"`,
	} {
		line := "submit --dry-run " + flags + " -- true"
		var printed bytes.Buffer
		assert.Equal(t, 2, run(t.Context(), strings.Fields(line), strings.NewReader(""), &printed, &printed), line)
		assert.Contains(t, printed.String(), want)
		assertSpeaksOfJobs(t, line, printed.String())
	}
}
