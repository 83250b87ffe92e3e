package metrics

import (
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// UsagePeriod is how far back the usage of teams reaches.
const UsagePeriod = 30 * 24 * time.Hour

// Team is what a team holds, waits for, and has used within UsagePeriod.
type Team struct {
	view                                 *musterv1.TeamView
	queue                                scheduler.TeamQueue
	gpuMs, slotMs, lostGPUMs, lostSlotMs uint64
}

// Teams merges views, queues and usage into at most MaxListed teams, by name. Teams that appear
// only in usage are the first to be left out.
func Teams(views []*musterv1.TeamView, queues []scheduler.TeamQueue, usage []*musterv1.Usage) map[string]*Team {
	teams := map[string]*Team{}
	findOrAdd := func(name string) *Team {
		t := teams[name]
		if t == nil {
			t = &Team{}
			if len(teams) < MaxListed { // Otherwise the caller fills in a Team that is discarded.
				teams[name] = t
			}
		}
		return t
	}
	for _, v := range views {
		findOrAdd(v.Team).view = v
	}
	for _, q := range queues {
		findOrAdd(q.Team).queue = q
	}
	for _, u := range usage {
		t := findOrAdd(u.Team)
		t.gpuMs += u.GpuMs
		t.slotMs += u.SlotMs
		t.lostGPUMs += u.LostGpuMs
		t.lostSlotMs += u.LostSlotMs
	}
	return teams
}

var ofTeams = []metric{
	perTeam("muster_team_held", "GPUs and slots that the worlds of a team hold.", func(t *Team, out emit) {
		out(float64(t.view.GetGpus()), "gpus")
		out(float64(t.view.GetSlots()), "slots")
	}, "resource"),
	perTeam("muster_team_amount", "GPUs and slots that a team may hold without borrowing; absent if unlimited.", func(t *Team, out emit) {
		if l := t.view.GetLimits(); l != nil {
			limits(l.Gpus, l.Slots, out)
		}
	}, "resource"),
	perTeam("muster_team_limit", "GPUs and slots that a team may hold with borrowing; absent if unlimited.", func(t *Team, out emit) {
		if l := t.view.GetLimits(); l != nil {
			limits(l.MaxGpus, l.MaxSlots, out)
		}
	}, "resource"),
	perTeam("muster_team_waiting_worlds", "Worlds of a team that wait for hosts.",
		func(t *Team, out emit) { out(float64(t.queue.Worlds)) }),
	perTeam("muster_team_requested", "GPUs and slots that the worlds of a team wait for.", func(t *Team, out emit) {
		out(float64(t.queue.GPUs), "gpus")
		out(float64(t.queue.Slots), "slots")
	}, "resource"),
	perTeam("muster_team_longest_wait_seconds", "The longest wait among the worlds of a team that wait now.",
		func(t *Team, out emit) { out(time.Duration(t.queue.LongestNs).Seconds()) }),
	perTeam("muster_team_usage_seconds", "GPU seconds and slot seconds of a team in the last 30 days.", func(t *Team, out emit) {
		out(float64(t.gpuMs)/1000, "gpus")
		out(float64(t.slotMs)/1000, "slots")
	}, "resource"),
	perTeam("muster_team_lost_seconds", "The part of a team's usage that was lost to failures.", func(t *Team, out emit) {
		out(float64(t.lostGPUMs)/1000, "gpus")
		out(float64(t.lostSlotMs)/1000, "slots")
	}, "resource"),
}

func perTeam(name, help string, read func(*Team, emit), labels ...string) metric {
	return metric{name, gauge, append(labels, "team"), help, func(s *Sample, out emit) {
		for team, t := range s.Teams {
			read(t, func(value float64, labels ...string) { out(value, append(labels, team)...) })
		}
	}}
}

// limits emits the limits that are set, including those that are set to 0.
func limits(gpus, slots *uint32, out emit) {
	if gpus != nil {
		out(float64(*gpus), "gpus")
	}
	if slots != nil {
		out(float64(*slots), "slots")
	}
}
