package agent

import (
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/gpu"
	musterv1 "muster/proto/muster/v1"
)

// maxUnwatched is the longest gap between two updates. After a longer one the idle time begins
// anew, since the GPUs may have worked meanwhile.
const maxUnwatched = 30 * time.Second

// gpuWatch follows the GPUs of one run.
type gpuWatch struct {
	from      time.Time // earlier samples do not count: they may show the previous run
	updated   time.Time
	idleSince time.Time          // the time of the first idle sample; zero unless the GPUs are idle
	usage     *musterv1.GPUUsage // nil if unknown
}

// watchGPUs updates the GPU usage of all runs, and reports whether any has changed.
func (a *Agent) watchGPUs(runs []*run) (changed bool) {
	for _, one := range runs {
		before := one.gpus.usage
		if one.isPaused() { // update then treats the pause as a time in which it has not watched
			one.gpus.updated, one.ownGPUs.updated = time.Time{}, time.Time{}
		}
		one.gpus.update(time.Now(), one.rank.Order.GetDevices(), a.gpus.Sample)
		one.ownGPUs.update(time.Now(), ownDevices(one.rank.Order), a.gpus.Sample)
		changed = changed || !proto.Equal(before, one.gpus.usage)
	}
	return changed
}

// ownDevices returns the GPUs that are meant for a rank. The ranks of a place see all its GPUs, and
// select theirs by LOCAL_RANK. If the GPUs cannot be divided evenly, all of them count.
func ownDevices(order *musterv1.SpawnOrder) []string {
	devices := order.GetDevices()
	rank := int(order.GetLocalRank())
	ranks := int(order.GetLocalWorldSize())
	seesOnlyOwn := order.GetExec().GetDevicesPerProc() > 0
	if seesOnlyOwn || rank >= ranks || len(devices)%ranks != 0 {
		return devices
	}
	each := len(devices) / ranks
	return devices[rank*each : (rank+1)*each]
}

// update combines the latest samples of the devices into w.usage. The idle time is measured up to
// the latest sample, so it stops growing if no samples arrive. Negative values mean unknown.
func (w *gpuWatch) update(now time.Time, devices []string, sampleOf func(device string) (gpu.Sample, bool)) {
	if now.Sub(w.updated) > maxUnwatched {
		w.from = now
		w.idleSince = time.Time{}
	}
	w.updated = now
	w.usage = nil
	if len(devices) == 0 {
		return
	}
	sum := gpu.Sample{}
	for _, device := range devices {
		s, ok := sampleOf(device)
		if !ok || s.At.Before(w.from) {
			w.idleSince = time.Time{}
			return
		}
		sum.At = s.At
		sum.Busy = sumKnown(sum.Busy, min(s.Busy, 100))
		sum.MemoryUsed = sumKnown(sum.MemoryUsed, s.MemoryUsed)
		sum.MemoryTotal = sumKnown(sum.MemoryTotal, s.MemoryTotal)
	}
	w.usage = &musterv1.GPUUsage{}
	if min(sum.MemoryUsed, sum.MemoryTotal) >= 0 {
		w.usage.MemoryBytes = uint64(sum.MemoryUsed)
		w.usage.TotalMemoryBytes = uint64(sum.MemoryTotal)
	}
	if n := int64(len(devices)); sum.Busy >= 0 {
		w.usage.BusyPercent = new(uint32((sum.Busy + n - 1) / n)) // rounded up, so that only idle GPUs show 0
	}
	switch {
	case sum.Busy != 0:
		w.idleSince = time.Time{}
	case w.idleSince.IsZero():
		w.idleSince = sum.At
	default:
		w.usage.IdleNs = max(int64(sum.At.Sub(w.idleSince)), 0)
	}
}

func sumKnown(a, b int64) int64 {
	if min(a, b) < 0 {
		return gpu.Unknown
	}
	return a + b
}
