package workload

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The checks of pulls.
const (
	PullCharge Check = "pull-charge" // a pull uses no time and no restart, and counts against no host
	PullWait   Check = "pull-wait"   // ranks start together after their pulls, and no other world waits
)

// RegistryOutlasted is a situation of RunPulls.
const RegistryOutlasted Situation = "a world outlasted the failure of its registry"

// Image is what happens when a host pulls it. It is the name of that image, as JSON.
type Image struct {
	// A pull takes between half of Takes and all of it.
	Takes time.Duration
	// Up to these times of the run, each try fails as if the registry were down, or hangs.
	FailsUntil, HangsUntil time.Duration `json:",omitempty"`
	// IsCorrupt lets each pull fail for good.
	IsCorrupt bool `json:",omitempty"`
}

func (i Image) pinned() *musterv1.Image {
	name, _ := json.Marshal(i) // cannot fail
	return &musterv1.Image{Name: string(name), Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(name))}
}

// image draws one for the usual worlds; mostly nil. Its pull ends in time for their checks.
func (d dice) image() *musterv1.Image {
	if !d.percent(25) {
		return nil
	}
	return drawOne(d, Image{}, Image{Takes: d.seconds(1, 12)}, Image{Takes: time.Second, FailsUntil: 30 * time.Second}).pinned()
}

const (
	// PullFaultTime is how long faults may strike in RunPulls. No long pull has ended by then.
	PullFaultTime = 40 * time.Second
	// longPull exceeds all timeouts of its world. registryOutage exceeds the patience of an agent.
	longPull, registryOutage = 4 * time.Minute, 12 * time.Minute
	// pullTimeout is each timeout and limit of a world in RunPulls.
	pullTimeout = 30 * time.Second
)

// pullCase is a world of RunPulls, and how it must end.
type pullCase struct {
	world    string
	image    Image
	restarts bool
	status   musterv1.Status
	by       time.Duration
}

var pullCases = []pullCase{
	{"slow", Image{Takes: longPull}, false, musterv1.Status_STATUS_COMPLETED, longPull + PullFaultTime + pullTimeout},
	{"slow-too", Image{Takes: longPull}, true, musterv1.Status_STATUS_COMPLETED, longPull + PullFaultTime + pullTimeout},
	{"down", Image{FailsUntil: registryOutage}, true, musterv1.Status_STATUS_COMPLETED, registryOutage + 2*time.Minute},
	{"hangs", Image{HangsUntil: registryOutage}, true, musterv1.Status_STATUS_COMPLETED, registryOutage + 3*time.Minute},
	{"gone", Image{FailsUntil: time.Hour}, false, musterv1.Status_STATUS_FAILED, registryOutage},
	{"corrupt", Image{IsCorrupt: true}, true, musterv1.Status_STATUS_FAILED, PullFaultTime + pullTimeout},
}

// RunPulls runs worlds whose pulls are slow, fail or hang, and now and then a neighbour without an
// image. Each has a rank on every host, which needs 8 slots. No program fails by itself.
func RunPulls(cfg Config) {
	c := cfg.Connect("pull-admin")
	defer c.Close()
	admin := c.Cluster()
	maxGrace := []*musterv1.SettingChange{{Name: "max-grace", Value: int64(pullTimeout)}}
	insist(&cfg, "", admin.Set, &musterv1.SetRequest{Changes: maxGrace})
	for _, one := range pullCases {
		spec := onAllHosts(&cfg, one.world)
		spec.Exec.Image = one.image.pinned()
		if one.restarts {
			spec.Restart, spec.Hang.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL}, true
		}
		insist(&cfg, one.world, admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: spec})
	}
	time.Sleep(PullFaultTime + cfg.Lease)
	living := slices.Clone(pullCases)
	for i := 0; len(living) > 0 && len(cfg.Record.Violations()) == 0; i++ {
		if i%4 == 0 {
			checkNeighbour(&cfg, admin, fmt.Sprint("neighbour-", i))
		}
		time.Sleep(pullTimeout)
		living = slices.DeleteFunc(living, func(one pullCase) bool { return one.check(&cfg, admin) })
	}
	if len(cfg.Record.Violations()) == 0 {
		checkGrowth(&cfg, admin)
	}
}

// checkGrowth demands that an elastic world runs while a new host pulls its image, and then grows.
// During its first pull, a signal must find that its ranks have not started.
func checkGrowth(cfg *Config, admin *client.Cluster) {
	const name, pull = "elastic", 20 * time.Second
	all, newHost := uint32(len(cfg.Hosts)), cfg.Hosts[0].Name
	expect := func(after time.Duration, ranks uint32) {
		time.Sleep(after)
		running := slices.DeleteFunc(cfg.Record.Runs(), func(r Run) bool { return r.World != name || r.End != "" })
		if len(running) != int(ranks) {
			cfg.Record.Failf(PullWait, time.Now(), []string{name}, "%s runs %d ranks, and not %d", name, len(running), ranks)
		}
	}
	spec := &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, DistinctHosts: true,
		Exec: execOf(cfg, Script{StepTime: time.Hour}), Restart: &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL},
		Elastic: &musterv1.Elastic{MinProcs: 1, MaxProcs: all, GrowAfterNs: int64(time.Second)},
	}
	spec.Exec.Image = Image{Takes: pull}.pinned()
	insist(cfg, name, admin.ScheduleHost, &musterv1.ScheduleHostRequest{Host: newHost, State: musterv1.Scheduling_STATE_CORDONED})
	insist(cfg, name, admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: spec})
	expect(pull/4, 0)
	answer := insist(cfg, name, admin.Signal, &musterv1.SignalRequest{World: name, Signal: 10})
	if answer.GetUnstarted() != all-1 {
		cfg.Record.Failf(PullCharge, time.Now(), []string{name}, "a signal during a pull blames the hosts: {%v}", answer)
	}
	expect(pull, all-1)
	insist(cfg, name, admin.ScheduleHost, &musterv1.ScheduleHostRequest{Host: newHost})
	expect(pull/4, all-1)
	expect(pull, all)
	insist(cfg, name, admin.Stop, &musterv1.StopRequest{Worlds: []string{name}})
	expect(pull/4, 0)
}

func onAllHosts(cfg *Config, name string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{uint32(len(cfg.Hosts))}}, ProcsPerHost: 1, DistinctHosts: true,
		Exec: execOf(cfg, Script{Steps: 3, StepTime: time.Second}), Hang: &musterv1.HangPolicy{AfterNs: int64(pullTimeout)},
		TimeLimitNs: int64(pullTimeout), Timeouts: &musterv1.Timeouts{StartNs: int64(pullTimeout)},
	}
}

// checkNeighbour demands that a world without an image starts and stops at once.
func checkNeighbour(cfg *Config, admin *client.Cluster, name string) {
	expect := func(want musterv1.Status) {
		time.Sleep(time.Second)
		found := insist(cfg, name, admin.Explain, &musterv1.ExplainRequest{World: name})
		if status := found.GetWorld().GetCondition().GetStatus(); status != want {
			cfg.Record.Failf(PullWait, time.Now(), []string{name}, "%s is %v beside a pull, and not %v", name, status, want)
		}
	}
	insist(cfg, name, admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: onAllHosts(cfg, name)})
	expect(musterv1.Status_STATUS_LIVE)
	insist(cfg, name, admin.Stop, &musterv1.StopRequest{Worlds: []string{name}})
	expect(musterv1.Status_STATUS_STOPPED)
}

// check reports whether the world has ended, and notes its violations.
func (c pullCase) check(cfg *Config, admin *client.Cluster) (hasEnded bool) {
	found := insist(cfg, c.world, admin.Explain, &musterv1.ExplainRequest{World: c.world})
	w := found.GetWorld()
	fail := func(check Check, what string) {
		cfg.Record.Failf(check, time.Now(), []string{c.world}, "%s %s; it is {%v}", c.world, what, w.GetCondition())
	}
	isOfRegistry := func(cause *musterv1.Cause) bool { return cause.GetFault() == musterv1.Cause_FAULT_REGISTRY }
	switch {
	case !worldEnded(w) && time.Since(cfg.Record.Began) > c.by:
		fail(PullWait, "is late")
	case !worldEnded(w):
		return false
	case w.Condition.Status != c.status || w.Restarts > 0:
		fail(PullCharge, "has paid for its pull")
	case c.status == musterv1.Status_STATUS_FAILED && !strings.Contains(w.Condition.Reason, c.image.pinned().Name):
		fail(PullCharge, "has failed, but not for its image")
	case !c.image.IsCorrupt && isListedAsFailure(cfg, admin, c.world):
		fail(PullCharge, "counts against a host")
	case startSpread(cfg.Record.Runs(), c.world) > time.Second:
		fail(PullWait, "has started some ranks before the others")
	case slices.ContainsFunc(w.EarlierCauses, isOfRegistry):
		cfg.Record.Reach(RegistryOutlasted, c.world)
	}
	return true
}

func isListedAsFailure(cfg *Config, admin *client.Cluster, world string) bool {
	for _, h := range insist(cfg, world, admin.Hosts, &musterv1.HostsRequest{}).GetHosts() {
		for _, failure := range h.Failures {
			if failure.World == world {
				return true
			}
		}
	}
	return false
}

// startSpread returns the time from the first start of a world's programs to the last.
func startSpread(runs []Run, world string) time.Duration {
	runs = slices.DeleteFunc(runs, func(r Run) bool { return r.World != world })
	if len(runs) == 0 {
		return 0
	}
	return runs[len(runs)-1].From.Sub(runs[0].From)
}
