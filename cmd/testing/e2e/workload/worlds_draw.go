package workload

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// dice draws what an owner does.
type dice struct{ *rand.Rand }

func (d dice) percent(p int) bool { return d.IntN(100) < p }

// between returns a number in [least, most].
func (d dice) between(least, most int) uint32 { return uint32(least + d.IntN(most-least+1)) }

func (d dice) seconds(least, most int) time.Duration {
	return time.Duration(d.between(least, most)) * time.Second
}

// grace draws a grace period. checkKill cannot tell an early kill from a stall, so half of the
// period must be longer than one.
func (d dice) grace(cfg *Config, most int) time.Duration { return d.seconds(1, most) + 2*cfg.Stall }

func drawOne[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// script draws a program for a world of some size.
func (d dice) script(size uint32) Script {
	s := Script{StepTime: time.Second, Quiet: d.percent(35), Deaf: d.percent(25), Linger: drawOne(d, 0, 0, 300*time.Millisecond, 3*time.Second)}
	if d.percent(60) {
		s.Steps = int(d.between(2, 20))
	}
	if d.percent(40) {
		s.SaveEvery = int(d.between(2, 6))
	}
	if d.percent(45) {
		s.Trouble, s.At = drawOne(d, Crash, Crash, Hang), int(d.between(1, 6))
		s.Rank, s.Attempts = d.Uint32N(size), drawOne[uint32](d, 1, 2, 100)
	}
	return s
}

// job draws a world with a program.
func (d dice) job(cfg *Config, name, team string, small bool) job {
	size := drawOne[uint32](d, 1, 1, 2, 2, 3, 4, 6)
	if small {
		size = 1
	}
	j := job{team: team, script: d.script(size), created: time.Now()}
	j.WorldSpec = &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{size}}, Exec: execOf(cfg, j.script),
		ProcsPerHost: min(size, drawOne[uint32](d, 0, 0, 1, 2)), Priority: drawOne[int32](d, -1, 0, 0, 1),
		Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(d.grace(cfg, 8))},
	}
	if team != "" {
		j.Priority = min(j.Priority, 0)
	}
	if d.percent(5) {
		j.Timeouts.StartNs = int64(d.seconds(5, 30))
	}
	d.recovery(j)
	if j.Hang != nil {
		j.Hang.AfterNs += int64(cfg.Stall)
	}
	d.placement(j, drawOne(d, cfg.Hosts...))
	d.resources(j)
	if !small && j.Restart.GetRanks() == musterv1.RestartPolicy_RANKS_ALL && d.percent(40) {
		d.elastic(j)
	}
	if cfg.Uploads && d.percent(30) {
		j.upload = drawOne(d, uploads()...)
		j.Upload = &musterv1.Upload{Hash: j.upload.GetHash()}
	}
	if _, named := j.gpus(); !named && d.percent(60) {
		j.Exec.DevicesPerProc = 1
	}
	return j
}

func execOf(cfg *Config, s Script) *musterv1.Exec {
	return &musterv1.Exec{Program: cfg.Program[0], Args: append(slices.Clone(cfg.Program[1:]), s.String())}
}

// recovery draws what follows a failure.
func (d dice) recovery(j job) {
	switch n := d.IntN(10); {
	case n == 0:
		j.OnFailure, j.Timeouts.EvictionNs = musterv1.FailurePolicy_FAILURE_POLICY_KEEP, int64(d.seconds(5, 20))
		return
	case n > 2:
		pause := int64(d.seconds(0, 2))
		j.Restart = &musterv1.RestartPolicy{
			Ranks:       drawOne(d, musterv1.RestartPolicy_RANKS_ALL, musterv1.RestartPolicy_RANKS_ALL, musterv1.RestartPolicy_RANKS_FAILED),
			MaxRestarts: d.between(0, 3), PauseNs: pause, MaxPauseNs: 3 * pause,
		}
		if d.percent(10) {
			j.Restart.GiveUpOn = []uint32{codeCrashed}
		}
		if d.percent(20) {
			j.Restart.WindowNs = int64(d.seconds(10, 60))
		}
	}
	if !j.script.Quiet && (j.script.Trouble == Hang || d.percent(20)) {
		j.Hang = &musterv1.HangPolicy{AfterNs: int64(d.seconds(4, 8)), Restart: j.Restart != nil && d.percent(80)}
	}
	if d.percent(25) {
		j.ReplaceAfterNs = proto.Int64(int64(d.seconds(0, 10)))
	}
	if d.percent(15) {
		j.FinishWithinNs = int64(d.seconds(2, 6))
	}
}

// placement draws wishes for hosts from the labels of one host.
func (d dice) placement(j job, host Host) {
	if len(host.Labels) == 0 {
		return
	}
	switch key := drawOne(d, slices.Sorted(maps.Keys(host.Labels))...); d.IntN(8) {
	case 0:
		j.On = []*musterv1.Label{{Key: key, Value: host.Labels[key]}}
	case 1:
		j.Same = key
	}
}

// resources draws what the scheduler considers: preemption, resources and a time limit.
func (d dice) resources(j job) {
	j.Preemptible, j.DistinctHosts = d.percent(45), d.percent(15)
	if j.Preemptible {
		j.Priority = min(j.Priority, 0)
	}
	j.Resources = &musterv1.Resources{}
	if d.percent(50) {
		j.Resources.Gpus = proto.Uint32(drawOne[uint32](d, 0, 1, 1, 1, 2))
	}
	if d.percent(15) {
		j.Resources.MilliCpus, j.Resources.MemoryBytes = 250*d.between(0, 4), uint64(d.between(0, 4))<<28
	}
	if d.percent(25) {
		j.TimeLimitNs = int64(d.seconds(5, 30))
		if d.percent(50) {
			j.Warn = &musterv1.TimeWarning{Signal: harmlessSignal, BeforeNs: int64(d.seconds(1, 4))}
		}
	}
}

// hostChoice draws whole, named and avoided hosts.
func (d dice) hostChoice(j job, hosts []Host) {
	j.WholeHosts = d.percent(15)
	one, other := drawOne(d, hosts...).Name, drawOne(d, hosts...).Name
	switch n := d.IntN(12); {
	case n == 0:
		j.AvoidHosts = []string{one}
	case n < 3:
		j.Hosts = slices.Compact([]string{min(one, other), max(one, other)})
		if j.needsMoreThanNamed() {
			j.Same = "" // poolHistory.fits does not know which domain those hosts would choose
		}
	}
}

// start may make a world a batch job, or give it standby. A batch job has one rank, since the
// checks do not know placeholders.
func (d dice) start(j job) {
	endsAsOne := !j.restartsRanksAlone() && j.OnFailure != musterv1.FailurePolicy_FAILURE_POLICY_KEEP
	mayBeBatch := j.Elastic == nil && j.size() == 1 && endsAsOne && j.Exec.DevicesPerProc == 0
	if mayBeBatch && d.percent(60) {
		j.Exec.Steps = true
		j.ProcsPerHost = 1
		return
	}
	j.Exec.Standby = j.Restart != nil && d.percent(40)
}

// requeues may let a world queue again on request, or at its time limit.
func (d dice) requeues(j job) {
	if j.Restart.GetRanks() != musterv1.RestartPolicy_RANKS_ALL {
		return
	}
	j.Requeue = d.percent(50)
	if j.TimeLimitNs != 0 {
		j.RequeueAtLimit = d.between(0, 2)
	}
}

// limits draws the limits of a team.
func (d dice) limits() *musterv1.TeamLimits {
	l, amount := &musterv1.TeamLimits{Weight: d.between(1, 3)}, d.between(2, 6)
	most := proto.Uint32(amount + d.between(0, 4))
	if d.percent(50) {
		l.Gpus, l.MaxGpus = &amount, most
	} else {
		l.Slots, l.MaxSlots = &amount, most
	}
	return l
}
