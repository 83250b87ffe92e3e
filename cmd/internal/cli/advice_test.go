package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// fullHost has ranks that run out of memory. Their last line looks like advice too.
type fullHost struct{ idleHost }

func (fullHost) Spawn(r *client.Rank) {
	r.Started()
	r.Exited(&musterv1.Exit{Signal: 9, Failure: "out of memory: the limit is 1 MiB; raise --memory", LastLines: "mine; raise --memory"})
}

func writeBatchScript(t *testing.T, line string) string {
	file := filepath.Join(t.TempDir(), "job.sh")
	require.NoError(t, os.WriteFile(file, []byte("#!/bin/sh\n"+line+"\ntrue\n"), 0o600))
	return file
}

func TestAdvice_DependsOnTheKindOfJob(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	cl, err := client.New(client.Config{Servers: []string{p.server}, SecretFile: p.secret})
	require.NoError(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	offer := &musterv1.HostSpec{Slots: 9, MilliCpus: 9e3, Features: strings.Fields("environment gpus notices private script steps")}
	_, err = cl.Join(t.Context(), client.MemberConfig{Machine: "full", Key: "other", Address: "tcp:127.0.0.1", Host: fullHost{}, Offer: offer})
	require.NoError(t, err)

	p.must(t, "cluster set max-host-failures=0")
	const sbatch = "sbatch --export NONE --parsable -w full "
	for submission, want := range map[string]string{
		"submit --export NONE --hosts full -- sleep": "MiB; raise --memory: mine; raise --memory",
		sbatch + "--wrap sleep":                      "MiB; raise --mem: mine; raise --memory",
		sbatch + "--wrap sleep --array 0":            "MiB; raise --mem: mine; raise --memory",
	} {
		id := p.must(t, submission)
		p.expect(t, "wait "+id, 137, want)
		for _, command := range []string{"explain", "jobs", "job get", "world history"} {
			printed := p.must(t, command+" -o json "+id)
			assert.Contains(t, printed, want, "%s of %s", command, submission)
			assert.Equal(t, strings.HasPrefix(submission, "submit"), strings.Contains(printed, "MiB; raise --memory"), printed)
		}
	}
	private := p.must(t, sbatch+writeBatchScript(t, "#MUSTER --private"))
	p.expect(t, "wait "+private, 137, "private")
	p.expect(t, "explain "+private, 0, `mine; raise --memory\n[^\n]*MiB; raise --mem\n`)

	large := p.must(t, sbatchSleep+"--nodes 3")
	for _, command := range []string{"queue ", "jobs -o json ", "explain "} {
		assert.EventuallyWithT(t, func(c *assert.CollectT) {
			assert.Contains(c, p.must(t, command+large), "it would fit with --nodes=2")
		}, need.Patience, 10*time.Millisecond)
	}
}

func TestAdvice_OfARefusedBatchJob(t *testing.T) {
	p := newTeamsPool(t, "user")
	p.must(t, "team set vision --gpus 1 --max-gpus 2")
	p.become(t, "ann")
	code, _, errs := muster(t, strings.Fields(sbatchSleep+"--gres gpu:2 --servers "+p.server)...)
	assert.Equal(t, 1, code)
	assert.Contains(t, errs, "'#MUSTER --preemptible'")
}

func TestSbatch_ExplainsFlagsOfSubmit(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	p.expect(t, sbatchSleep+"--preemptible", 1, `'#MUSTER --preemptible' at the top`)
	p.expect(t, sbatchSleep+"--memory=1G", 1, `sbatch has --mem\n`)
	p.expect(t, sbatchSleep+"--standby", 1, `only 'muster submit' has`)
	p.expect(t, sbatchSleep+"--nodez", 1, `check its spelling`)
	p.expect(t, "sbatch "+writeBatchScript(t, "#SBATCH --max-restarts 2"), 1, `job.sh:2: .*'#MUSTER --max-restarts'`)
	p.expect(t, "sbatch "+writeBatchScript(t, "#MUSTER --memory 1G"), 1, `job.sh:2: .*'#SBATCH --mem'`)
}

func TestNumbers_OfRangesOfTasks(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	p.expect(t, "job list", 0, `'muster jobs' lists all`)
	require.Equal(t, "2", p.must(t, sbatchSleep+"--array 0-5%1"))
	p.awaitLive(t, "wrap-2")
	waiting := p.must(t, "squeue -h -t pending -o %i")
	require.Equal(t, "2_[1-5%1]", waiting)
	for _, command := range showsWholeArray {
		if command != "watch" && command != "queue" {
			p.expect(t, command+" "+waiting, 0, `wrap-2`)
		}
	}
	p.must(t, "queue "+waiting)
	p.must(t, "view --world "+waiting)
	p.must(t, "submit --export NONE --after 2_[1-2] -- sleep")
	p.expect(t, "exec 2_[0] -- echo 2_[1-2]", 7, `beside wrap-2-0`)
	p.expect(t, "world signal "+waiting+" TERM", 2, `name one, such as 2_1, or the whole array as 2`)
	p.expect(t, "cancel 2_[3-1]", 2, `not a range of tasks`)
	p.expect(t, "cancel 2_[0-9999]", 2, `more than 2000 tasks`)
	p.expect(t, "cancel 2_[1,3%1]", 0, `^Canceled task wrap-2-1.\nCanceled task wrap-2-3.\n$`)
	p.expect(t, "wait 2_[1,3]", 1, `wrap-2-1.*wrap-2-3`)
	p.must(t, "job stop 2_[4-5]")
	p.expect(t, "squeue -hr -j 2 -S i -o %i", 0, `^2_0\n2_2\n$`)
}

func TestHelp_HasAShortWayIn(t *testing.T) {
	t.Parallel()
	_, whole, _ := muster(t, "--help")
	_, same, _ := muster(t, "help")
	assert.Equal(t, whole, same)
	for _, cmd := range availableCommands(newRoot(&base.Globals{})) {
		assert.Contains(t, whole, "\n  "+cmd.Name()+" ")
	}
	for _, args := range [][]string{{}, {"-h"}} {
		code, short, _ := muster(t, args...)
		assert.Zero(t, code)
		assert.NotRegexp(t, `.{80}`, short)
		assert.LessOrEqual(t, strings.Count(short, "\n"), 22)
		assert.Contains(t, short, "'muster --help'")
		names := regexp.MustCompile(`\n  \w+  `).FindAllString(short, -1)
		assert.Len(t, names, 12)
		for _, name := range names {
			assert.Contains(t, whole, name)
		}
	}
	_, submit, _ := muster(t, "submit", "--help")
	assert.Equal(t, []string{"name", "env", "wait"}, firstFlagsOf(submit, 3))
}

func firstFlagsOf(help string, count int) (names []string) {
	for _, match := range regexp.MustCompile(`(?m)^ {6}--(\S+)`).FindAllStringSubmatch(help, count) {
		names = append(names, match[1])
	}
	return names
}

func TestHelp_HasNoLongLines(t *testing.T) {
	t.Parallel()
	for commands := []*cobra.Command{newRoot(&base.Globals{})}; len(commands) > 0; commands = commands[1:] {
		commands = append(commands, availableCommands(commands[0])...)
		words := strings.Fields(commands[0].CommandPath())[1:]
		_, help, _ := muster(t, append(words, "--help")...)
		for line := range strings.Lines(help) {
			hasPathOfMachine := strings.Contains(line, `"/`)
			assert.True(t, utf8.RuneCountInString(line) <= 120 || hasPathOfMachine, "%s: %s", words, line)
		}
	}
}
