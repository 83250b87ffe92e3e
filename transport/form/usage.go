package form

import (
	"cmp"

	musterv1 "muster/proto/muster/v1"
)

func hostUsage(u *musterv1.HostUsage) error {
	if err := imageUsage(u); err != nil {
		return err
	}
	runs := 0
	for _, w := range u.GetWorlds() {
		n := len(w.GetOrders())
		if n == 0 || len(w.GetMemoryBytes()) != n || len(w.GetPeakMemoryBytes()) != n || len(w.GetCpuNs()) != n {
			return Invalid("report.usage.worlds", "a world has no run, or its lists differ in length: give one element for each run")
		}
		if err := world("report.usage.worlds.world", w.GetWorld()); err != nil {
			return err
		}
		if err := cmp.Or(standbys(w.GetStandbys(), n), hangs(w.GetHangs(), n), gpuUsage(w.GetGpus(), n), waits(w)); err != nil {
			return err
		}
		runs += n
	}
	return cmp.Or(
		atMost("report.usage.worlds.orders", runs, maxSlots),
		maxBytes("report.usage.no_limits", len(u.GetNoLimits()), maxText),
		maxBytes("report.usage.no_fence", len(u.GetNoFence()), maxText),
	)
}

func gpuUsage(all []*musterv1.GPUUsage, runs int) error {
	const field = "report.usage.worlds.gpus"
	if len(all) != 0 && len(all) != runs {
		return Invalid(field, "its length differs from that of orders: give one element for each run, or none")
	}
	for _, u := range all {
		if u.GetBusyPercent() > 100 || u.GetIdleNs() < 0 {
			return Invalid(field, "a value is out of range: give a busy_percent up to 100, and no negative idle_ns")
		}
	}
	return nil
}

func waits(w *musterv1.HostUsage_World) error {
	const field, quantiles = "report.usage.worlds.waits", 20
	for _, one := range w.GetWaits() {
		if len(one.GetPercents()) != quantiles {
			return Invalid(field, "percents has another length: give %d quantiles", quantiles)
		}
	}
	return cmp.Or(atMost(field, len(w.GetWaits()), maxSlots), unwatched(w.GetUnwatched(), len(w.GetOrders())))
}

func unwatched(all []*musterv1.HostUsage_Unwatched, runs int) error {
	const field, maxReasons, maxReason = "report.usage.worlds.unwatched", 8, 512
	orders, longest := 0, 0
	for _, u := range all {
		orders += len(u.GetOrders())
		longest = max(longest, len(u.GetReason()))
	}
	return cmp.Or(atMost(field, len(all), maxReasons), atMost(field+".orders", orders, runs),
		maxBytes(field+".reason", longest, maxReason))
}

func hangs(all []*musterv1.HostUsage_Hang, runs int) error {
	const field, maxPath = "report.usage.worlds.hangs", 256
	longest := 0
	for _, h := range all {
		longest = max(longest, len(h.GetPath()))
	}
	return cmp.Or(atMost(field, len(all), runs), maxBytes(field, longest, maxPath))
}

// maxStandbyText bounds each text of a Standby.
const maxStandbyText = 256

func standbys(all []*musterv1.Standby, runs int) error {
	if len(all) != 0 && len(all) != runs {
		return Invalid("report.usage.worlds.standbys", "its length differs from that of orders: give one element for each run, or none")
	}
	for _, s := range all {
		if err := maxBytes("report.usage.worlds.standbys", max(len(s.GetNote()), len(s.GetColdReason())), maxStandbyText); err != nil {
			return err
		}
	}
	return nil
}
