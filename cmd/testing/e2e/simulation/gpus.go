package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// newGPUPlan returns a run in which GPUs fail under programs that never fail by themselves. So
// each charge is wrong. Servers and agents crash meanwhile.
func newGPUPlan(seed uint64) plan {
	r, p := rand.New(rand.NewPCG(seed, faultStream)), plan{Seed: seed, Variant: gpuPlan}
	for i, kind := range slices.Repeat([]string{"a server crashes", "an agent crashes"}, 2) {
		at := between(r, time.Second, time.Minute)
		p.Faults = append(p.Faults, fault{Number: i, Kind: kind, At: at, For: time.Second, Pick: r.Uint64()})
	}
	return p
}

// forGPUs returns a setup with the hosts that workload.RunGPUFaults needs.
func (s setup) forGPUs() setup {
	s.hosts = nil
	for i := range 5 {
		s.hosts = append(s.hosts, workload.Host{Name: fmt.Sprint("h", i+1), Slots: 6, Devices: []string{"0", "1", "2", "3", "4", "5"}})
	}
	return s
}

func (c *cluster) executeGPUs(p plan, users workload.Config) {
	striking, cancel := context.WithCancel(context.Background())
	for _, f := range p.Faults {
		go c.strike(striking, f)
	}
	workload.RunGPUFaults(users, c.reportGPU, c.reloadAgent)
	if cancel(); len(c.record.Violations()) == 0 {
		c.checkLeftovers()
		c.checkConverged()
	}
}

func (c *cluster) gpuHost(name string) *host {
	return c.hosts[slices.IndexFunc(c.hosts, func(h *host) bool { return h.name == name })]
}

// reloadAgent replaces the agent of a host by one that adopts its programs, and has no news.
func (c *cluster) reloadAgent(name string) {
	c.record.Notef(name, "its agent is reloaded")
	restart := c.gpuHost(name).kill()
	restart()
}

// reportGPU stands for the kernel's log: each agent of a host gets the news until it is committed.
func (c *cluster) reportGPU(name string, news *musterv1.GPUNews) {
	h, began := c.gpuHost(name), time.Now()
	committed := eventually(progressTime, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		m := h.member.Load()
		news.WithinNs = int64(time.Since(began))
		m.ReportGPU(news)
		return m.FlushGPUs(ctx) == nil
	})
	if !committed {
		c.record.Failf(workload.Progress, time.Now(), []string{name}, "the cluster does not accept the news {%v} of %s", news, name)
	}
}

// joined describes the GPUs of a host in place of its agent, which finds no driver.
func (h *host) joined(m *client.Member) {
	var gpus []*musterv1.GPU
	for _, device := range h.offer.Devices {
		gpus = append(gpus, &musterv1.GPU{Device: device})
	}
	m.SetGPUs("", gpus)
	h.member.Store(m)
}
