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
