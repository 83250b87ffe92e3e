package workload

import (
	"bytes"
	"context"
	"slices"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The checks of GPUs that fail.
const (
	GPUOut    Check = "gpu-out"    // no world is placed on a GPU that is out, or stays on one
	GPUCharge Check = "gpu-charge" // no world or job is charged for one
)

// gpuRanks is the number of ranks that RunGPUFaults keeps running, each with a GPU.
const gpuRanks = 10

// fatalXids are drawn once each, so that no job seems to provoke one.
var fatalXids = []uint32{46, 48, 54, 62, 64, 74, 79, 95, 119, 120}

// closingXid keeps new ranks off all GPUs of its host.
const closingXid = 79

// gpuOutage is the time in which the cluster knows that a GPU is out.
type gpuOutage struct {
	Span
	host, device string
	closesHost   bool
}

// RunGPUFaults runs each kind of job, and lets one of their GPUs fail after the other. The pool
// needs 30 GPUs. report returns when the cluster has committed the news of a host. Some faults are
// followed by a reload of that agent, and the restore of a state from before the fault.
func RunGPUFaults(cfg Config, report func(host string, news *musterv1.GPUNews), reload func(host string)) {
	c, d := cfg.Connect("gpu-admin"), dice{cfg.random(3000)}
	defer c.Close()
	admin := c.Cluster()
	submitGPUJobs(&cfg, d, admin)
	defer releaseRestoredJobs(&cfg)()
	var outages []gpuOutage
	for _, i := range d.Perm(len(fatalXids)) {
		running := awaitSoundGPUs(&cfg, admin, outages)
		if running == nil {
			return
		}
		var saved []byte
		if d.percent(25) {
			saved = trySave(admin)
		}
		victim, inFlight := drawOne(d, running...), time.Duration(0)
		if d.percent(50) { // the program crashes first, and may get an order for the same GPU
			kill := &musterv1.SignalRequest{World: victim.World, Rank: victim.Rank, OneRank: true, Signal: uint32(syscall.SIGKILL)}
			_, _ = attempt(&cfg, victim.World, admin.Signal, kill) // the fault follows either way
			time.Sleep(d.seconds(0, 3))
			inFlight = cfg.Lease
		}
		o := gpuOutage{host: victim.Host, device: drawOne(d, victim.Devices...), closesHost: fatalXids[i] == closingXid}
		cfg.Record.Notef(victim.World, "GPU %s of %s fails", o.device, o.host)
		report(o.host, &musterv1.GPUNews{Device: o.device, Kind: musterv1.GPUNews_KIND_XID, Xid: fatalXids[i]})
		o.From = time.Now().Add(inFlight)
		outages = append(outages, o)
		if saved != nil {
			reload(o.host)
			time.Sleep(d.seconds(0, 5))
			tryRestore(&cfg, admin, saved)
		}
		if old := &outages[d.IntN(len(outages))]; old.To.IsZero() && d.percent(40) {
			old.To = time.Now()
			report(old.host, &musterv1.GPUNews{Device: old.device, Kind: musterv1.GPUNews_KIND_WAS_RESET})
		}
	}
	awaitSoundGPUs(&cfg, admin, outages)
	insist(&cfg, "", admin.Stop, &musterv1.StopRequest{Worlds: []string{"all", "failed"}})
	insist(&cfg, "", admin.ChangeJob, stopJobWithin("array", time.Second))
	insist(&cfg, "", admin.ChangeJob, stopJobWithin("roles", time.Second))
}

// trySave returns a state file; nil if a fault has prevented that.
func trySave(admin *client.Cluster) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), requestTime)
	defer cancel()
	var file bytes.Buffer
	if _, err := admin.SaveState(ctx, &file, false); err != nil {
		return nil
	}
	return file.Bytes()
}

// tryRestore restores a state file once. The checks hold whether or not that succeeds.
func tryRestore(cfg *Config, admin *client.Cluster, file []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), restoreTime)
	defer cancel()
	end := cfg.Record.beginRestore()
	defer end()
	_, err := admin.RestoreState(ctx, bytes.NewReader(file), false)
	cfg.Record.Notef("", "a state from before that fault is restored: %v", err)
}

func submitGPUJobs(cfg *Config, d dice, admin *client.Cluster) {
	const restarts = 5
	world := func(name string, ranks uint32, which musterv1.RestartPolicy_Ranks) *musterv1.WorldSpec {
		w := &musterv1.WorldSpec{
			World: name, Shape: &musterv1.Shape{Dims: []uint32{ranks}}, ProcsPerHost: d.between(1, min(int(ranks), 2)),
			Exec:      execOf(cfg, Script{StepTime: time.Hour, Quiet: true, Deaf: d.percent(25)}),
			Resources: drawOne(d, nil, &musterv1.Resources{Gpus: new(uint32(1))}),
			Timeouts:  &musterv1.Timeouts{ProcTimeoutNs: int64(2 * time.Second)},
		}
		if pause := int64(d.seconds(0, 5)); which != musterv1.RestartPolicy_RANKS_UNSPECIFIED {
			w.Restart = &musterv1.RestartPolicy{Ranks: which, MaxRestarts: restarts, PauseNs: pause, MaxPauseNs: pause}
		}
		return w
	}
	insist(cfg, "all", admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: world("all", 2, musterv1.RestartPolicy_RANKS_ALL)})
	insist(cfg, "failed", admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: world("failed", 4, musterv1.RestartPolicy_RANKS_FAILED)})
	insist(cfg, "array", admin.SubmitJob, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: "array", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 1}}},
		Roles: []*musterv1.RoleSpec{{Name: "task", World: world("", 1, musterv1.RestartPolicy_RANKS_ALL)}},
	}})
	insist(cfg, "roles", admin.SubmitJob, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: "roles", Roles: []*musterv1.RoleSpec{{Name: "role", Replicas: 2, JobRestarts: restarts, World: world("", 1, 0)}},
	}})
}

// awaitSoundGPUs returns the runs of all ranks once they have sound GPUs; nil after a violation.
func awaitSoundGPUs(cfg *Config, admin *client.Cluster, outages []gpuOutage) []Run {
	for deadline := time.Now().Add(cleanupTime); len(cfg.Record.Violations()) == 0; {
		time.Sleep(5 * time.Second)
		var sound []Run
		for _, r := range cfg.Record.Runs() {
			isSound := r.End == "" && r.Signaled.IsZero()
			for _, o := range outages {
				if o.host != r.Host {
					continue
				}
				hasThatGPU := slices.Contains(r.Devices, o.device)
				if hasThatGPU && o.To.IsZero() {
					isSound = false
				}
				startsInOutage := r.From.After(o.From) && (o.To.IsZero() || r.From.Before(o.To))
				if startsInOutage && (hasThatGPU || o.closesHost) {
					cfg.Record.Failf(GPUOut, r.From, []string{r.World, r.Host},
						"%s/%d starts on GPUs %v of %s while GPU %s is out", r.World, r.Rank, r.Devices, o.host, o.device)
				}
			}
			if isSound {
				sound = append(sound, r)
			}
		}
		if len(sound) == gpuRanks && areLiveForFree(cfg, admin) {
			return sound
		}
		if time.Now().After(deadline) {
			cfg.Record.Failf(GPUOut, time.Now(), nil, "only %d of %d ranks run on sound GPUs", len(sound), gpuRanks)
		}
	}
	return nil
}

// areLiveForFree reports whether all worlds are Live, and demands that none has used a restart.
func areLiveForFree(cfg *Config, admin *client.Cluster) bool {
	used, live := map[string]uint32{}, true
	for _, w := range insist(cfg, "", admin.View, &musterv1.ViewRequest{OmitProcs: true}).GetWorlds() {
		used[w.World], live = w.Restarts, live && w.Condition.Status == musterv1.Status_STATUS_LIVE
	}
	for _, j := range insist(cfg, "", admin.Jobs, &musterv1.JobsRequest{}).GetJobs() {
		used[j.Job] = j.Roles[0].Restarts
	}
	for name, n := range used {
		if n > 0 {
			cfg.Record.Failf(GPUCharge, time.Now(), []string{name}, "%s has used %d of its restarts", name, n)
		}
	}
	return live
}
