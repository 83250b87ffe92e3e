package system

import (
	"context"
	"maps"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

const (
	// The pause after a survey of GPUs is surveyRest times as long as the survey, within these bounds.
	minSurveyPause, maxSurveyPause, surveyRest = time.Second, 10 * time.Second, 100
	// sumInterval is the least time between two writes of the sums. A leader change loses that much of
	// both the sampled and the busy time, which hardly changes their ratio.
	sumInterval = 10 * time.Second
	// maxDueIdle bounds the jobs that one survey acts on. The next one finds the others again.
	maxDueIdle = 1000
)

// gpuSums is the use of GPUs that the log does not have yet.
type gpuSums map[fsm.GPUOwner]*musterv1.Usage

func (sums gpuSums) add(loads map[fsm.GPUOwner]fsm.GPULoad, d time.Duration) {
	for owner, load := range loads {
		if sums[owner] == nil {
			sums[owner] = &musterv1.Usage{Team: owner.Team, Owner: owner.Owner}
		}
		sums[owner].SampledGpuMs += uint64(load.Sampled * float64(d.Milliseconds()))
		sums[owner].BusyGpuMs += uint64(load.Busy * float64(d.Milliseconds()))
	}
}

// followGPUs surveys the samples of GPUs and logs the findings, until ctx ends.
func (l *leadership) followGPUs(ctx context.Context) {
	write := func(f *musterv1.GPUFindings) {
		// After an error, the sums may have been applied. So there is no retry.
		_, _ = l.term.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_GpuFindings{GpuFindings: f}})
	}
	sums, written := gpuSums{}, time.Time{}
	for pause := minSurveyPause; clock.Sleep(ctx, pause); {
		began := l.now()
		v := l.surveyGPUs()
		sums.add(v.Loads, pause)
		pause = min(max(minSurveyPause, surveyRest*l.now().Sub(began)), maxSurveyPause)
		for due := range slices.Chunk(v.Due[:min(len(v.Due), maxDueIdle)], maxObserved) {
			write(&musterv1.GPUFindings{Number: v.Number, Idle: due})
		}
		if len(sums) > 0 && began.Sub(written) >= sumInterval {
			for some := range slices.Chunk(slices.Collect(maps.Values(sums)), maxObserved/2) {
				write(&musterv1.GPUFindings{Sums: some})
			}
			sums, written = gpuSums{}, began
		}
	}
}

func (l *leadership) surveyGPUs() (v *fsm.GPUSurvey) {
	l.state.Read(func(s *fsm.State) { v = s.NewGPUSurvey(l.sessions.Usage) })
	for more := true; more; {
		l.state.Read(func(s *fsm.State) { more = s.SurveyGPUs(v) })
	}
	l.gpuSurvey.Store(v)
	return v
}

// IdleJobs returns the jobs whose GPUs were idle at the last survey. Only the leader knows any.
func (s *System) IdleJobs() fsm.IdleJobs {
	if survey := s.lastGPUSurvey(); survey != nil {
		return survey.Idle
	}
	return nil
}

// lastGPUSurvey returns nil unless this node leads, and has completed a survey.
func (s *System) lastGPUSurvey() *fsm.GPUSurvey {
	l, err := s.admitted()
	if err != nil {
		return nil
	}
	return l.gpuSurvey.Load()
}

// MarkIdle adds the idleness of their GPUs to living jobs.
func (s *System) MarkIdle(jobs ...*musterv1.JobSummary) {
	idle := s.IdleJobs()
	for _, job := range jobs {
		if mark, ok := idle[job.Generation]; ok && job.EndedUnixMs == 0 {
			job.IdleGpus, job.GpusIdleNs = mark.GPUs, mark.Ns
		}
	}
}
