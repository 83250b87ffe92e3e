package raftnode_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/ledger"
	"muster/cmd/testing/replay"
)

// The search runs real nodes in virtual time under random faults, and checks Raft's invariants at
// each write of a disk, each message and each applied entry. Clients would notice few violations,
// since a lost write needs further coincidences.
//
//	search_test.go           distributes seeds among child processes, and reports
//	search_mix_test.go       what a seed draws: a theme, and ingredients
//	search_run_test.go       the phases of one seed
//	search_faults_test.go    the faults
//	search_hangs_test.go     stalled messages, and the check with a minority that hangs
//	search_process_test.go   the processes of a node
//	search_disk_test.go      their disks
//	search_wire_test.go      their connections, and the checks of messages
//	search_clients_test.go   the state machine, its clients, and the checks of writes and reads
//	search_mutants_test.go   planted faults that the search must find
//
// Package ledger has Raft's invariants. With the overlay of package replay, a seed repeats exactly.

var (
	searchTime    = flag.Duration("search.time", 0, "duration of a search with fresh seeds")
	searchSeeds   = flag.String("search.seeds", "1-40", "range of seeds; empty: fresh seeds")
	searchWorkers = flag.Int("search.workers", runtime.GOMAXPROCS(0), "number of concurrent processes")
	searchTraces  = flag.String("search.traces", "", "directory for the traces of failures; empty: their last lines are printed")
	searchExpect  = flag.String("search.expect", "", "checks of which one must fail, with commas between them")
	searchChild   = flag.Bool("search.child", false, "run one seed in this process, and print its result")
	searchLogs    = flag.Bool("search.logs", false, "print the whole trace of each seed")
	searchTwice   = flag.Uint64("search.twice", 0, "run one in this many seeds twice, and compare the traces")
)

const (
	// childTimeout ends a child whose virtual time stands still.
	childTimeout = 8 * time.Minute
	// seedsForAllSituations is the number of seeds that must reach each of the situations.
	seedsForAllSituations = 3000
	printedTraceLines     = 300
)

// situation is something that the search counts, to show that its faults still have an effect.
type situation string

const (
	electionWon       situation = ledger.ElectionWon
	writeAcknowledged situation = "acknowledged writes"
	readAnswered      situation = "reads"
	groupCommitted    situation = "entries with several commands"
	sealOutdated      situation = "entries that their seal has dropped"
	fastFailover      situation = "fast failovers"
	transferDone      situation = "transfers"
	membersChanged    situation = ledger.MembersChanged
	voteLate          situation = "votes for a candidate that has left the term"
	suffixDeleted     situation = ledger.SuffixDeleted
	snapshotInstalled situation = "installed snapshots"
	snapshotNeedless  situation = "snapshots for a node with later entries"
	snapshotOvertaken situation = "own snapshots that one of the leader has overtaken"
	installCutShort   situation = "starts after an interrupted installation"
	raftRestarted     situation = "restarts of Raft"
	writeRefused      situation = "writes that a disk has refused"
	messageTorn       situation = "messages that have stalled halfway"
	senderHung        situation = "leaders that hung in a snapshot"
	hangSurvived      situation = "writes while a minority hung"
	seedCompared      situation = "seeds that ran twice"
)

var situations = []situation{
	electionWon, writeAcknowledged, readAnswered, groupCommitted, sealOutdated, fastFailover, transferDone, membersChanged,
	voteLate, suffixDeleted, snapshotInstalled, snapshotNeedless, snapshotOvertaken, installCutShort, raftRestarted, writeRefused,
	messageTorn, senderHung, hangSurvived,
}

// seedResult is what a child prints.
type seedResult struct {
	Seed    uint64
	Reached map[situation]int
	Check   string // that has failed; empty if none has
	Message string
	Trace   string

	used time.Duration // processor time
}

func (r seedResult) print() { _ = json.NewEncoder(os.Stdout).Encode(r) }

// searchKind is what the seeds of a search run.
type searchKind struct {
	test, target string // of go test and of make
	run          func(t *testing.T, seed uint64) seedResult
	situations   []situation
	files        string // the parent of each child's working directory; empty if it needs none
}

func TestSearch(t *testing.T) {
	runSearch(t, searchKind{test: t.Name(), target: "raft-search", run: runSeed, situations: situations})
}

func runSearch(t *testing.T, kind searchKind) {
	s := newSearch(t)
	s.searchKind = kind
	if *searchChild {
		s.run(t, s.first).print()
		return
	}
	replay.Announce(t, *searchTwice > 0)
	var workers sync.WaitGroup
	for range *searchWorkers {
		workers.Go(s.work)
	}
	workers.Wait()
	if *searchExpect != "" {
		require.NotNil(t, s.failure, "not caught in %d seeds; other checks that have failed: %v", s.seeds, s.unexpected)
		fmt.Printf("caught by %s after %d seeds and %.0f s of processor time\n", s.failure.Check, s.seeds, s.processorTime.Seconds())
		return
	}
	s.report(t)
}

// search hands out seeds, and sums up their results.
type search struct {
	searchKind
	first, last uint64
	began       time.Time

	mu            sync.Mutex
	next          uint64
	seeds         int
	processorTime time.Duration
	reached       map[situation]int
	unexpected    map[string]int // failures that -search.expect does not name, by check
	failure       *seedResult
}

func newSearch(t *testing.T) *search {
	s := &search{
		first: rand.Uint64N(1e12), last: math.MaxInt64, began: time.Now(), reached: map[situation]int{}, unexpected: map[string]int{},
	}
	require.Positive(t, *searchWorkers, "give at least one worker")
	if *searchSeeds == "" {
		require.Positive(t, *searchTime, "fresh seeds need a duration, such as 2m")
	} else {
		_, err := fmt.Sscanf(*searchSeeds, "%d-%d", &s.first, &s.last)
		require.True(t, err == nil && s.first <= s.last, "cannot read the seeds %q: give a range, such as 7-7", *searchSeeds)
	}
	s.next = s.first
	return s
}

func (s *search) work() {
	for {
		seed, ok := s.takeSeed()
		switch {
		case !ok:
			return
		case replay.IsSampled(seed-s.first, *searchTwice):
			s.add(s.runTwice(seed))
		default:
			s.add(s.runChild(seed, *searchLogs))
		}
	}
}

func (s *search) takeSeed() (seed uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isLate := *searchSeeds == "" && time.Since(s.began) > *searchTime
	if isLate || s.next > s.last || s.failure != nil {
		return 0, false
	}
	s.next++
	return s.next - 1, true
}

// runTwice is runChild, and also requires that a seed which passes has the same trace again.
func (s *search) runTwice(seed uint64) seedResult {
	r := s.runChild(seed, true)
	if r.Check != "" {
		return r
	}
	second := s.runChild(seed, true)
	if err := replay.Compare(r.Trace, second.Trace); err != nil {
		r.Check, r.Message = "repeats", err.Error()+"\n"+second.Message
		r.Trace += "THE SECOND RUN\n" + second.Trace
	}
	r.Reached[seedCompared]++
	return r
}

// runChild runs a seed in a process of its own. A panic of a node ends that, as a violation does.
func (s *search) runChild(seed uint64, wantsTrace bool) (r seedResult) {
	binary, _ := filepath.Abs(os.Args[0]) // Run reports a wrong path.
	child := exec.Command(binary, "-test.run=^"+s.test+"$", "-test.timeout="+childTimeout.String(),
		"-search.child", fmt.Sprintf("-search.seeds=%d-%[1]d", seed), fmt.Sprint("-search.logs=", wantsTrace), "-search.episode="+*searchEpisode)
	child.Env = replay.Environment(seed)
	if s.files != "" {
		child.Dir = filepath.Join(s.files, fmt.Sprint(seed))
		_ = os.Mkdir(child.Dir, 0o700) // Run reports that, too.
		defer os.RemoveAll(child.Dir)
	}
	var stdout, stderr bytes.Buffer
	child.Stdout, child.Stderr = &stdout, &stderr
	err := child.Run()
	result, _, _ := bytes.Cut(stdout.Bytes(), []byte("\n"))
	if err = cmp.Or(err, json.Unmarshal(result, &r)); err != nil && r.Check == "" {
		r = seedResult{Seed: seed, Check: "panic", Message: fmt.Sprintf("%v\n%s%s", err, &stderr, &stdout)}
	} else {
		r.Trace += stderr.String() // of a println, which does not change the run
	}
	if state := child.ProcessState; state != nil {
		r.used = state.UserTime() + state.SystemTime()
	}
	return r
}

func (s *search) add(r seedResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seeds++
	s.processorTime += r.used
	for what, count := range r.Reached {
		s.reached[what] += count
	}
	if *searchLogs {
		fmt.Print(r.Trace)
	}
	switch {
	case r.Check == "":
	case *searchExpect != "" && !slices.Contains(strings.Split(*searchExpect, ","), r.Check):
		s.unexpected[r.Check]++
	case s.failure == nil:
		s.failure = &r
	}
}

func (s *search) report(t *testing.T) {
	seconds := s.processorTime.Seconds()
	fmt.Printf("%d seeds from %d on, in %.0f s of processor time: %.1f seeds and %.0f elections a second\n",
		s.seeds, s.first, seconds, float64(s.seeds)/seconds, float64(s.reached[electionWon])/seconds)
	for _, what := range slices.Sorted(maps.Keys(s.reached)) {
		fmt.Printf("%10d %s\n", s.reached[what], what)
	}
	if f := s.failure; f != nil {
		t.Fatalf("seed %d fails the check %q: %s\n%s\n%s", f.Seed, f.Check, f.Message, keepTrace(t, f), s.howToRepeat(f.Seed))
	}
	if s.seeds >= seedsForAllSituations {
		for _, what := range s.situations {
			require.Positive(t, s.reached[what], "the search has reached no %s", what)
		}
	}
}

func (s *search) howToRepeat(seed uint64) string {
	if !replay.IsApplied() {
		return "a run on the real runtime cannot be repeated; search with: make " + s.target
	}
	return fmt.Sprintf("repeat it with: make %s SEARCH_SEEDS=%d-%[2]d SEARCH=-search.twice=1", s.target, seed)
}

// keepTrace returns the end of a trace. If there is a directory for traces, it also saves all.
func keepTrace(t *testing.T, r *seedResult) string {
	lines := strings.Split(r.Trace, "\n")
	end := strings.Join(lines[max(0, len(lines)-printedTraceLines):], "\n")
	if *searchTraces == "" || len(r.Trace) == 0 {
		return end
	}
	path := filepath.Join(*searchTraces, fmt.Sprint(r.Seed, ".txt"))
	require.NoError(t, os.MkdirAll(*searchTraces, 0o755))
	require.NoError(t, os.WriteFile(path, []byte(r.Trace), 0o644))
	return end + "\nthe whole trace is in " + path
}
