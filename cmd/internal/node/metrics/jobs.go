package metrics

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	musterv1 "muster/proto/muster/v1"
)

// MaxListed bounds the worlds, the hosts, and the teams that have series of their own.
const MaxListed = 2000

// Host is a host with the number of keepers and the usage that it has last reported.
type Host struct {
	*musterv1.HostView
	Keepers uint32
	Usage   Usage
}

var ofJobs = []metric{
	{"muster_active_jobs", gauge, []string{"state"}, "Jobs of all kinds that have not ended, by status.", activeJobs},
	{"muster_job_trouble", gauge, []string{"kind", "name", "owner", "team"}, "Always 1. A job that needs its owner, and why.", troubledJobs},
	perWorld("muster_world_failure", gauge, "Always 1. How a world has failed.", worldFailure, "cause"),
	perWorld("muster_world_state", gauge, "Always 1. The status of a world, and its team.", func(w *musterv1.WorldView, out emit) {
		out(1, enumLabel(w.GetCondition().GetStatus(), "STATUS_"), w.Team)
	}, "state", "team"),
	perWorld("muster_world_ranks", gauge, "Ranks of a world that are wanted, have joined, and are healthy.", func(w *musterv1.WorldView, out emit) {
		out(float64(w.Wanted), "wanted")
		out(float64(w.Joined), "joined")
		out(float64(w.Healthy), "healthy")
	}, "state"),
	perWorld("muster_world_attempts_total", counter, "Attempts to run all ranks of a world.",
		func(w *musterv1.WorldView, out emit) { out(float64(w.Attempt)) }),
	perWorld("muster_world_lost_seconds_total", counter, "Time from the failures of a world until it was live again.",
		func(w *musterv1.WorldView, out emit) { out(time.Duration(w.LostNs).Seconds()) }),
	perWorld("muster_world_step", gauge, "The furthest step that a rank has reported in this attempt.",
		func(w *musterv1.WorldView, out emit) { out(float64(w.Step)) }),

	perHost("muster_host_up", "1 while a host is alive.",
		func(h Host) int { return int(oneIf(h.Health == musterv1.Health_HEALTH_ALIVE)) }),
	perHost("muster_host_slots", "Ranks that a host can run at once.",
		func(h Host) int { return int(h.Spec.GetSlots()) }),
	perHost("muster_host_ranks", "Ranks that are placed on a host.",
		func(h Host) int { return int(h.UsedSlots + h.UsedAllowance) }), // The allowance is for ranks without GPUs, beside the slots.
	perHost("muster_host_devices", "Devices of a host.",
		func(h Host) int { return len(h.Spec.GetDevices()) }),
	perHost("muster_host_used_devices", "Devices of a host that ranks have.",
		func(h Host) int { return len(h.UsedDevices) }),
	perHost("muster_host_keepers", "Keepers of a host, with those that wait for a rank.",
		func(h Host) int { return int(h.Keepers) }),
}

var jobStatuses = []musterv1.Status{
	musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_LIVE, musterv1.Status_STATUS_RESTARTING, musterv1.Status_STATUS_STOPPING,
	musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED,
}

func jobsByStatus(s *Sample, out emit) {
	for _, status := range jobStatuses {
		out(float64(s.Jobs[status]), enumLabel(status, "STATUS_"))
	}
}

var activeStatuses = []musterv1.Status{
	musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_LIVE,
	musterv1.Status_STATUS_UNHEALTHY, musterv1.Status_STATUS_RESTARTING, musterv1.Status_STATUS_STOPPING,
}

func activeJobs(s *Sample, out emit) {
	if s.ActiveJobs == nil {
		return
	}
	for _, status := range activeStatuses {
		out(float64(s.ActiveJobs[status]), enumLabel(status, "STATUS_"))
	}
}

func troubledJobs(s *Sample, out emit) {
	for _, job := range s.TroubledJobs {
		out(1, enumLabel(job.Trouble.Kind, "KIND_"), job.Job, cmp.Or(job.Submitter, job.Owner), job.Team)
	}
}

func worldFailure(w *musterv1.WorldView, out emit) {
	if w.Failure != musterv1.Failure_FAILURE_UNSPECIFIED {
		out(1, enumLabel(w.Failure, "FAILURE_"))
	}
}

// perWorld returns a metric that calls read for each world, and adds the label "world".
func perWorld(name string, kind prometheus.ValueType, help string, read func(*musterv1.WorldView, emit), labels ...string) metric {
	return metric{name, kind, append(labels, "world"), help, func(s *Sample, out emit) {
		for _, w := range s.Worlds {
			read(w, func(value float64, labels ...string) { out(value, append(labels, w.World)...) })
		}
	}}
}

func perHost(name, help string, get func(Host) int) metric {
	return metric{name, gauge, []string{"host"}, help, func(s *Sample, out emit) {
		for _, h := range s.Hosts {
			out(float64(get(h)), h.Name)
		}
	}}
}
