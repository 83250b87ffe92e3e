package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
)

const (
	// The agent samples the usage of its runs every usageInterval, and every quickUsageInterval during
	// the first quickSamples of a run.
	usageInterval      = 5 * time.Second
	quickUsageInterval = time.Second
	quickSamples       = 10
	// The pause after a sample is usageRest times as long as the sample took, up to maxUsagePause.
	// Without that bound, one stall of the machine would freeze the usage for minutes.
	usageRest     = 50
	maxUsagePause = 10 * time.Second
	// maxSampled is the number of runs that a leader accepts in a report.
	maxSampled = 4096
	// maxHungPath is the length of a path that a leader accepts in a report, in bytes.
	maxHungPath = 256
)

// followUsage samples what the runs use until ctx ends. The next heartbeat takes each sample along.
func (a *Agent) followUsage(ctx context.Context) {
	var last time.Time
	for pause := quickUsageInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = quickUsageInterval
		runs := a.all()
		sampled := countRuns(a.usage.Load())
		hasNews := len(runs) != sampled || slices.ContainsFunc(runs, func(one *run) bool { return one.isChanging() })
		gpusChanged := a.watchGPUs(runs)
		isDue := sampled > 0 && time.Since(last) >= usageInterval
		if gpusChanged || hasNews || isDue {
			last = time.Now()
			a.storeUsage(a.sample(runs))
			pause = pauseAfterSample(time.Since(last))
			a.running.Go(a.output.StoreSeries) // in the background, since the disk of the logs may hang
		}
	}
}

func (a *Agent) storeUsage(worlds []*musterv1.HostUsage_World) {
	a.usage.Store(&musterv1.HostUsage{Worlds: worlds, NoLimits: a.noLimits, NoFence: a.noFence, NoImages: a.noImages()})
}

// currentUsage returns the last sample and the progress of image pulls, for a heartbeat.
func (a *Agent) currentUsage() *musterv1.HostUsage {
	usage, pulls := a.usage.Load(), a.Pulls()
	if len(pulls) > 0 {
		usage = proto.CloneOf(usage)
		usage.Pulls = pulls
	}
	return usage
}

func pauseAfterSample(took time.Duration) time.Duration {
	return min(max(quickUsageInterval, usageRest*took), maxUsagePause)
}

// isChanging reports whether a run needs frequent samples: it is new, or it has a standby, whose
// readiness users wait for.
func (one *run) isChanging() bool { return one.samples < quickSamples || one.standby != nil }

func countRuns(u *musterv1.HostUsage) (n int) {
	for _, w := range u.GetWorlds() {
		n += len(w.Orders)
	}
	return n
}

// sample reads what some runs use, and updates their peaks.
func (a *Agent) sample(runs []*run) (worlds []*musterv1.HostUsage_World) {
	byName := map[string]*musterv1.HostUsage_World{}
	for _, one := range runs[:min(len(runs), maxSampled)] {
		w := byName[one.of.World]
		if w == nil {
			w = &musterv1.HostUsage_World{World: one.of.World}
			byName[w.World] = w
			worlds = append(worlds, w)
		}
		a.sampleRun(w, one)
	}
	return worlds
}

// sampleRun appends what a run uses to the lists of its world, and updates its peak and series.
//
// Standbys and Gpus stay empty until a run has an entry. From then on they are parallel to Orders.
func (a *Agent) sampleRun(w *musterv1.HostUsage_World, one *run) {
	used := one.program.Usage()
	if one.standby != nil || len(w.Standbys) > 0 { // two generations of a world may differ in having standbys
		report := one.standby.report()
		used.Memory += report.MemoryBytes
		for len(w.Standbys) < len(w.Orders) {
			w.Standbys = append(w.Standbys, &musterv1.Standby{})
		}
		w.Standbys = append(w.Standbys, report)
	}
	if one.gpus.usage != nil || len(w.Gpus) > 0 {
		for len(w.Gpus) < len(w.Orders) {
			w.Gpus = append(w.Gpus, &musterv1.GPUUsage{})
		}
		w.Gpus = append(w.Gpus, cmp.Or(one.gpus.usage, &musterv1.GPUUsage{}))
	}
	if path := one.program.Hangs(); path != "" { // the start is stuck on this path
		path = path[:min(len(path), maxHungPath)]
		w.Hangs = append(w.Hangs, &musterv1.HostUsage_Hang{Order: one.rank.Number, Path: []byte(path)})
	}
	a.output.Record(one.rank.Number, a.readingOf(one, used, one.ownGPUs.usage))
	one.sampleCollectives(w)
	one.samples++
	if used.Memory > one.peak.Load() {
		one.peak.Store(used.Memory)
		a.cfg.State.KeepPeak(one.rank.Number, used.Memory)
	}
	w.Orders = append(w.Orders, one.rank.Number)
	w.CpuNs = append(w.CpuNs, uint64(used.CPU))
	w.MemoryBytes = append(w.MemoryBytes, used.Memory)
	w.PeakMemoryBytes = append(w.PeakMemoryBytes, one.peak.Load())
}

// readingOf combines the progress of a run with its usage, as a point of its time series. A zero
// used or a nil gpus means that those values are unknown.
func (a *Agent) readingOf(one *run, used keeper.Usage, gpus *musterv1.GPUUsage) series.Reading {
	r := series.Reading{
		At: time.Now(), CPUSeconds: series.None, MemoryBytes: series.None,
		GPUPercent: series.None, GPUMemoryBytes: series.None,
	}
	if used.Memory > 0 {
		r.CPUSeconds = used.CPU.Seconds()
		r.MemoryBytes = float64(used.Memory)
	}
	if gpus != nil && gpus.BusyPercent != nil {
		r.GPUPercent = float64(gpus.GetBusyPercent())
	}
	if gpus.GetTotalMemoryBytes() > 0 {
		r.GPUMemoryBytes = float64(gpus.MemoryBytes)
	}
	a.monitor.mu.Lock()
	defer a.monitor.mu.Unlock()
	r.Step = one.progress.step
	r.StepAt = one.progress.since
	r.Saved = one.progress.saves.ended
	return r
}

// exitUsage returns the Exit.Usage of a program; nil if its keeper has reported none.
func exitUsage(used keeper.Usage) *musterv1.RankUsage {
	if used == (keeper.Usage{}) {
		return nil
	}
	return &musterv1.RankUsage{PeakMemoryBytes: used.Memory, CpuNs: uint64(used.CPU)}
}
