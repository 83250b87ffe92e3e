package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cutOff gives the story a run with a pause, and cuts its host off.
func (s *poolStory) cutOff(from, to float64) {
	s.first.Pausing, s.first.Size, s.cuts = PausesAfterWait, 1, []string{"fault", AgentCrashes}
	s.strike("h1", from, to)
}

// succeed cuts the first run off for a minute, and starts its successor at 42 s.
func (s *poolStory) succeed() *Run {
	s.cutOff(30, 90)
	return s.start("h2", 42, 2, 101)
}

func (s *poolStory) pause(from float64) { s.first.Pauses = []Span{{From: second(from)}} }

// Each case spoils the story, and then changes the one fact that makes it right again.
func TestPauseChecks_TellBadFromGood(t *testing.T) {
	type edit = func(s *poolStory)
	for name, c := range map[string]struct {
		check       Check
		spoil, mend edit
	}{
		"a late pause": {OneWriter, func(s *poolStory) { s.succeed(); s.pause(43) }, func(s *poolStory) { s.pause(41) }},
		"a replaced run goes on": {OneWriter, func(s *poolStory) {
			s.succeed()
			s.first.Pauses = []Span{{second(40), second(90)}}
		}, func(s *poolStory) { s.pause(40) }},
		"a run of older rules": {OneWriter, func(s *poolStory) { s.succeed() }, func(s *poolStory) { s.first.Pausing = "" }},
		"the next world of a replica": {OneWriter, func(s *poolStory) {
			next := s.succeed()
			next.Generation, next.Job, s.first.Job = 2, "set-1", "set-1"
		}, func(s *poolStory) { s.first.Job, s.runs[1].Job = "", "" }},
		"a restart by hand within the wait": {OneWriter, func(s *poolStory) {
			s.succeed()
			s.first.Pausing, s.first.Wait = PausesIfUnconfirmed, time.Minute
			s.record.noteRestart(change{Span: Span{second(35), second(35)}, wish: toRestart, subject: "job-1"})
		}, func(s *poolStory) { s.first.Wait = time.Second }},
		"a cut within the lease": {ShortCut, func(s *poolStory) {
			s.cutOff(30, 34)
			s.first.Signaled = second(35)
		}, func(s *poolStory) { s.record.outages[0].From = second(28) }},
		"a cut of a batch job": {ShortCut, func(s *poolStory) {
			s.cutOff(30, 300)
			s.job.Requeue, s.job.Restart.MaxRestarts, s.first.Signaled = true, 0, second(301)
		}, func(s *poolStory) { s.job.Restart.MaxRestarts = 1 }},
		"a dead agent": {ShortCut, func(s *poolStory) {
			s.cutOff(30, 100)
			s.record.outages[0].Fault, s.job.Restart, s.first.Signaled = AgentCrashes, nil, second(60)
		}, func(s *poolStory) { s.keep = 30 * time.Second }},
		"a kill after the return of a host": {Outcome, func(s *poolStory) {
			s.cutOff(30, 400)
			s.job.Restart = nil
			s.end(Killed, 402)
		}, func(s *poolStory) { s.job.Preemptible = true }},
		"a kill in a pause": {Outcome, func(s *poolStory) {
			s.pause(40)
			s.end(Killed, 50)
		}, func(s *poolStory) { s.ask(change{wish: toStop, subject: "job-1"}, 49) }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPoolStory()
			violations := func() []Violation {
				s.violations()
				s.record.CheckOneWriter()
				return s.record.Violations()
			}
			c.spoil(s)
			found := violations()
			require.Len(t, found, 1)
			require.Equal(t, c.check, found[0].Check)
			c.mend(s)
			require.Empty(t, violations())
		})
	}
}
