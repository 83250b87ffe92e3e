package fsm_test

import (
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// gpuCommand now and then draws a report about GPUs, or the cordon of one; else it returns nil.
// Good news is frequent, so that the pool keeps most of its GPUs.
func (g *generator) gpuCommand() *musterv1.Command {
	if g.State.MachineVersion() < 3 || g.rng.IntN(12) > 0 {
		return nil
	}
	hosts := g.hosts()
	if len(hosts) == 0 {
		return nil
	}
	h := hosts[g.rng.IntN(len(hosts))]
	device := func() string { return fmt.Sprint(g.rng.IntN(len(h.Spec.Devices) + 1)) }
	if g.rng.IntN(4) == 0 {
		q := &musterv1.ScheduleHostRequest{Meta: g.meta(), Host: h.Name, Gpus: h.Spec.Devices}
		if g.rng.IntN(3) == 0 {
			q.Gpus, q.State = []string{device()}, musterv1.Scheduling_State(g.rng.IntN(3))
		}
		return commandOf(nil, q)
	}
	hasDriverRules := g.State.MachineVersion() >= 4
	r := &musterv1.GPUReport{Host: h.Proc, Boot: fmt.Sprint(g.rng.IntN(2)), Stream: g.rng.Uint64N(8)}
	if g.rng.IntN(2) == 0 {
		shift := g.rng.IntN(2)
		for i, name := range h.Spec.Devices {
			r.Gpus = append(r.Gpus, &musterv1.GPU{Device: name, Uuid: fmt.Sprint(i + shift), Avoided: g.rng.IntN(20) == 0})
			if hasDriverRules {
				g.drawDriverFields(r.Gpus[i])
			}
			if g.drawsRuleOfVersion6(2) {
				r.Gpus[i].Locality = usualLocality(3 * i % 8)
			}
		}
	}
	for seq := range 1 + g.rng.Uint64N(4) {
		n := &musterv1.GPUNews{
			Device: device(), Kind: musterv1.GPUNews_KIND_XID, Xid: []uint32{13, 63, 79, 79, 79, 200}[g.rng.IntN(6)], Seq: seq + 1,
			WithinNs: g.rng.Int64N(int64(time.Minute)), AgeNs: g.rng.Int64N(2) * int64(time.Second),
		}
		if g.rng.IntN(2) == 0 {
			n.Kind = min(musterv1.GPUNews_Kind(g.rng.IntN(14)), musterv1.GPUNews_KIND_PRESENT)
		}
		if hasDriverRules && n.Xid == 79 && g.rng.IntN(4) > 0 {
			n.Xid = 74 // Xid 79 closes the whole host.
		}
		if hasDriverRules && g.rng.IntN(6) == 0 {
			n.Kind = musterv1.GPUNews_KIND_ADVISES_RESET + musterv1.GPUNews_Kind(g.rng.IntN(5))
		}
		r.News = append(r.News, n)
	}
	return g.Answers(&musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: r}})
}

// drawDriverFields now and then gives a GPU a driver that does not work, or a memory.
func (g *generator) drawDriverFields(gpu *musterv1.GPU) {
	switch g.rng.IntN(20) {
	case 0:
		gpu.Driver = musterv1.GPU_Driver(1 + g.rng.IntN(3))
		if g.State.MachineVersion() >= 7 && g.drawsNewRule(2) {
			gpu.Driver = musterv1.GPU_DRIVER_FABRIC_NOT_READY
		}
	case 1:
		gpu.Memory = &musterv1.GPUMemory{Faults: g.rng.Uint32N(4)}
	case 2:
		out := &musterv1.GPUFault{Kind: musterv1.GPUNews_KIND_XID, Xid: 79}
		gpu.Memory = &musterv1.GPUMemory{Faults: g.rng.Uint32N(4), Out: out, ClosesHost: g.rng.IntN(2) == 0}
	}
}
