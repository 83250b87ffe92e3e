package fsm_test

import (
	"archive/zip"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const goldenDir = "testdata/golden"

// TestGolden: the logs of every released version lead to the same states as in their release. A
// golden is these files, in goldenDir or in a zip file there:
//
//	NAME.log     an entry on each line: index, term, base64
//	NAME.trace   the line of replay for each entry; version 1 has none
//	NAME.state   the state after the last entry
//	NAME.digest  its digest
//
// MUSTER_GOLDEN=v8 writes v8.zip. Do that once, for a release.
func TestGolden(t *testing.T) {
	if name := os.Getenv("MUSTER_GOLDEN"); name != "" {
		writeGoldens(t, filepath.Join(goldenDir, name+".zip"))
	}
	forEachGolden(t, checkGolden)
}

// A golden names the files of one golden log. They are read from their archive, since unpacking it
// would take most of the time of a run that selects a few logs.
type golden struct {
	files    fs.FS
	name     string
	hasTrace bool
}

type goldenCheck func(*testing.T, golden)

// forEachGolden runs a subtest for each golden log of each version.
func forEachGolden(t *testing.T, check goldenCheck) {
	checkGoldens(t, golden{files: os.DirFS(goldenDir)}, check)
	archives, err := filepath.Glob(goldenDir + "/*.zip")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, path := range archives {
		t.Run(filepath.Base(path), func(t *testing.T) {
			archive, err := zip.OpenReader(path)
			require.NoError(t, err)
			defer archive.Close()
			checkGoldens(t, golden{files: archive, hasTrace: true}, check)
		})
	}
}

// checkGoldens checks g under each name that its files have.
func checkGoldens(t *testing.T, g golden, check goldenCheck) {
	logs, err := fs.Glob(g.files, "*.log")
	require.NoError(t, err)
	require.NotEmpty(t, logs)
	for _, log := range logs {
		g.name = strings.TrimSuffix(log, ".log")
		t.Run(g.name, func(t *testing.T) { check(t, g) })
	}
}

func checkGolden(t *testing.T, g golden) {
	read := func(suffix string) string {
		content, err := fs.ReadFile(g.files, g.name+suffix)
		require.NoError(t, err)
		return string(content)
	}
	logFile := filepath.Join(t.TempDir(), "log")
	require.NoError(t, os.WriteFile(logFile, []byte(read(".log")), 0o600))
	log, err := fsmtest.ReadLog(logFile)
	require.NoError(t, err)
	replayed, trace := replay(t, log)
	if g.hasTrace && trace != read(".trace") {
		t.Fatalf("a released rule has changed, so give the change a gate: %s", firstDifference(read(".trace"), trace))
	}
	file := read(".state")
	loaded, err := fsm.Decode(strings.NewReader(file))
	require.NoError(t, err)
	for _, s := range []*fsm.State{replayed, loaded} {
		require.Equal(t, read(".digest"), digestLine(s))
		again, err := fsmtest.Encode(s)
		require.NoError(t, err)
		require.True(t, file == string(again), "the state encodes differently")
	}
}

func replay(t *testing.T, log []fsmtest.Logged) (*fsm.State, string) {
	s := fsm.New()
	var trace strings.Builder
	tasks := taskTrace{known: map[uint64]taskFacts{}}
	for _, l := range log {
		applied, err := l.Apply(s)
		require.NoError(t, err)
		trace.WriteString(traceEntry(s, applied.Effects))
		if s.KeepsAccounts() { // the traces before version 4 lack these facts
			trace.WriteString(traceVacated(applied.Effects) + tasks.next(s, l.Term, applied.Effects))
		}
		trace.WriteString("\n")
	}
	return s, trace.String()
}

// traceEntry returns the start of the digest, which locates a difference. It adds the facts that
// depend on the version and are in no record. Later releases may add to orders and views, so it
// takes nothing else from them.
func traceEntry(s *fsm.State, effects fsm.Effects) string {
	line := fmt.Sprintf("%.6s schedules=%t", digestLine(s), s.Schedules())
	for _, host := range effects.Orders {
		for _, order := range s.Orders(host) {
			if spawn := order.GetSpawn(); spawn != nil {
				line += fmt.Sprintf(" order=%d,pmi=%t,only-devices=%t", order.Id, spawn.RelaysPmi, spawn.OnlyDevices)
			}
			if stop := order.GetStopRank(); stop != nil && stop.AtTimeLimit != nil {
				line += fmt.Sprintf(" order=%d,at-limit=%t", order.Id, stop.GetAtTimeLimit())
			}
		}
	}
	if len(effects.Vacated) > 0 {
		line += fmt.Sprintf(" replans=%t,%t", len(effects.Pool.Hosts) > 0, len(effects.Pool.Worlds) > 0)
	}
	view, _ := s.View(&musterv1.ViewRequest{})
	for _, w := range view.GetWorlds() {
		if slices.ContainsFunc(w.Procs, func(p *musterv1.ProcView) bool { return p.Machine == "" }) {
			line += fmt.Sprintf(" unplaced=%d", w.Generation)
		}
	}
	if worlds := view.GetWorlds(); len(worlds) > 0 && resumesExecs(s, worlds[0].Generation) {
		line += " resumes"
	}
	if surveysGPUs(s) {
		line += " surveys"
	}
	if s.BoundsEnvironments() {
		line += " bounds"
	}
	if s.SendsMail() {
		line += " mails"
	}
	if s.HasLeases() { // the traces before version 6 lack the count, too
		line += fmt.Sprintf(" leases batch-records=%d", countListed(s, hasBatchRecord))
	}
	if s.MachineVersion() >= 7 { // the earlier traces lack these facts
		line += traceVersion7(s, effects)
	}
	return line
}

// traceVersion7 returns the facts in orders, listings and mail that depend on gates of version 7.
func traceVersion7(s *fsm.State, effects fsm.Effects) (text string) {
	for _, host := range effects.Orders {
		for _, order := range s.Orders(host) {
			if spawn := order.GetSpawn(); spawn != nil {
				text += fmt.Sprintf(" order=%d,late-host=%t", order.Id, spawn.AcceptsLateHost)
			}
		}
	}
	if count := countListed(s, isAtArrayLimit); count > 0 {
		text += fmt.Sprintf(" array-limits=%d", count)
	}
	if due := s.Unmailed(); len(due) > 0 {
		text += fmt.Sprintf(" tracks-recipients=%t", s.NextMail(slices.Min(due)).TracksRecipients)
	}
	return text
}

func hasBatchRecord(job *musterv1.JobSummary) bool { return job.Batch != nil }

func isAtArrayLimit(job *musterv1.JobSummary) bool {
	return job.Obstacle == musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT
}

// countListed returns how many jobs of a listing match.
func countListed(s *fsm.State, matches func(*musterv1.JobSummary) bool) (count int) {
	list, _ := fsm.NewJobList(&musterv1.ListJobsRequest{}, 0)
	for s.ListJobs(fsm.AllRights(), list) {
	}
	for _, job := range list.Answer().GetJobs() {
		if matches(job) {
			count++
		}
	}
	return count
}

// traceVacated returns the runs that hosts must end.
func traceVacated(effects fsm.Effects) (text string) {
	for _, verdict := range effects.Verdicts {
		if v := verdict.GetVacated(); v != nil {
			text += fmt.Sprintf(" vacated=%d/%d+%d", v.Generation, v.FirstRank, v.Ranks)
		}
	}
	return text
}

// taskTrace follows the turns of waiting tasks as the scheduler does: it reads only the worlds that
// an entry reports as changed.
type taskTrace struct {
	term  uint64
	known map[uint64]taskFacts // by generation
}

type taskFacts struct {
	agesSinceNs int64
	follows     bool
}

// next returns the facts that an entry has changed. For the start of a term, it also returns the
// unchanged facts of each reported task, since only the term of an upgrade needs to report them.
func (tr *taskTrace) next(s *fsm.State, term uint64, effects fsm.Effects) (text string) {
	beginsTerm := term != tr.term
	tr.term = term
	for _, generation := range slices.Compact(slices.Sorted(slices.Values(effects.Pool.Worlds))) {
		w, _ := s.PoolWorld(generation)
		facts := taskFacts{w.AgesSinceNs, w.FollowsTask}
		isWaitingTask := facts != taskFacts{}
		if facts != tr.known[generation] || (beginsTerm && isWaitingTask) {
			text += fmt.Sprintf(" task=%d,ages=%d,follows=%t", generation, facts.agesSinceNs, facts.follows)
		}
		tr.known[generation] = facts
	}
	return text
}

func resumesExecs(s *fsm.State, generation uint64) bool {
	return s.ExecResumes(generation, &musterv1.ExecStart{Resumable: true})
}

// surveysGPUs reports whether the leader would read the use of GPUs from any host.
func surveysGPUs(s *fsm.State) (reads bool) {
	survey := s.NewGPUSurvey(func(*musterv1.ProcRef) *musterv1.HostUsage {
		reads = true
		return nil
	})
	for !reads && s.SurveyGPUs(survey) {
	}
	return reads
}

func digestLine(s *fsm.State) string {
	d := s.Digest()
	return hex.EncodeToString(d[:]) + "\n"
}
