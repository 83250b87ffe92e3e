package fsm_test

import (
	"archive/zip"
	"encoding/hex"
	"errors"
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
//	NAME.trace   the line of replay for each entry; only the goldens in a zip file have one
//	NAME.state   the state after the last entry
//	NAME.digest  its digest
//
// MUSTER_GOLDEN=v8 writes v8.zip. Do that once, for a release. golden_old_paths_test.go explains
// the archives named before_*.zip.
func TestGolden(t *testing.T) {
	if name := os.Getenv("MUSTER_GOLDEN"); name != "" {
		writeGoldens(t, filepath.Join(goldenDir, name+".zip"))
	}
	for _, g := range readAllGoldens(t) {
		t.Run(g.fullName(), func(t *testing.T) { require.NoError(t, g.check()) })
	}
}

// A golden is a log, with the results that a release had for it.
type golden struct {
	archive string // empty for the files in goldenDir itself
	name    string
	log     []fsmtest.Logged
	trace   []string // nil if the golden has none
	state   string
	digest  string
}

func (g *golden) fullName() string { return strings.TrimPrefix(g.archive+"/"+g.name, "/") }

// readAllGoldens returns the golden logs of all versions.
func readAllGoldens(t *testing.T) []*golden {
	goldens := readGoldens(t, os.DirFS(goldenDir), "")
	archives, err := filepath.Glob(goldenDir + "/*.zip")
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		goldens = append(goldens, readArchive(t, archive)...)
	}
	return goldens
}

func readArchive(t *testing.T, file string) []*golden {
	archive, err := zip.OpenReader(file)
	require.NoError(t, err)
	defer archive.Close()
	return readGoldens(t, archive, filepath.Base(file))
}

func readGoldens(t *testing.T, files fs.FS, archive string) (goldens []*golden) {
	read := func(name string) string {
		content, err := fs.ReadFile(files, name)
		require.NoError(t, err)
		return string(content)
	}
	logs, err := fs.Glob(files, "*.log")
	require.NoError(t, err)
	require.NotEmpty(t, logs)
	dir := t.TempDir()
	for _, log := range logs {
		name := strings.TrimSuffix(log, ".log")
		g := &golden{archive: archive, name: name, state: read(name + ".state"), digest: read(name + ".digest")}
		unpacked := filepath.Join(dir, log)
		require.NoError(t, os.WriteFile(unpacked, []byte(read(log)), 0o600))
		g.log, err = fsmtest.ReadLog(unpacked)
		require.NoError(t, err)
		if archive != "" {
			g.trace = slices.Collect(strings.Lines(read(name + ".trace")))
			require.Len(t, g.trace, len(g.log), name)
		}
		goldens = append(goldens, g)
	}
	return goldens
}

// check replays the log, and returns the first difference from the results of the release.
func (g *golden) check() error { return g.checkWith(newTracer()) }

func (g *golden) checkWith(tr *tracer) error {
	tr.tracesVacated = strings.HasPrefix(g.archive, "before_v4_")
	for i, l := range g.log {
		line, err := tr.apply(l)
		if err != nil {
			return err
		}
		if strings.HasSuffix(g.archive, "_by_72d4c91.zip") { // that release did not report vacated places
			line = strings.Replace(line, " replans=false,false", "", 1)
		}
		if g.trace != nil && line != g.trace[i] {
			return fmt.Errorf("a released rule has changed, so give the change a gate: entry %d\n  expected: %s  got:      %s",
				l.Index, g.trace[i], line)
		}
	}
	loaded, err := fsm.Decode(strings.NewReader(g.state))
	if err != nil {
		return err
	}
	for _, s := range []*fsm.State{tr.state, loaded} {
		if digest := digestLine(s); digest != g.digest {
			return fmt.Errorf("the last digest differs\n  expected: %s  got:      %s", g.digest, digest)
		}
		again, err := fsmtest.Encode(s)
		if err != nil {
			return err
		}
		if string(again) != g.state {
			return errors.New("the state encodes differently")
		}
	}
	return nil
}

// A tracer replays a log, and describes the result of each entry in a line.
type tracer struct {
	state *fsm.State
	tasks taskTrace
	// tracesVacated adds the runs that hosts must end to the lines before version 4.
	tracesVacated bool
}

func newTracer() *tracer {
	return &tracer{state: fsm.New(), tasks: taskTrace{known: map[uint64]taskFacts{}}}
}

func (tr *tracer) apply(l fsmtest.Logged) (line string, err error) {
	s := tr.state
	applied, err := l.Apply(s)
	if err != nil {
		return "", err
	}
	line = traceEntry(s, applied.Effects)
	if s.KeepsAccounts() { // the traces before version 4 lack these facts
		line += traceVacated(applied.Effects) + tr.tasks.next(s, l.Term, applied.Effects)
	} else if tr.tracesVacated {
		line += traceVacated(applied.Effects)
	}
	return line + "\n", nil
}

func replay(t *testing.T, log []fsmtest.Logged) (*fsm.State, string) {
	tr := newTracer()
	var trace strings.Builder
	for _, l := range log {
		line, err := tr.apply(l)
		require.NoError(t, err)
		trace.WriteString(line)
	}
	return tr.state, trace.String()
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
