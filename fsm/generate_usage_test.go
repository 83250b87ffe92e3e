package fsm_test

import musterv1 "muster/proto/muster/v1"

// gpuFindings draws sums for owners that have held hosts, and calls some worlds idle, whatever they
// do.
func (g *generator) gpuFindings() *musterv1.Command {
	f := &musterv1.GPUFindings{Number: g.issued()}
	for _, u := range g.State.RecordedUsage(0) {
		f.Sums = append(f.Sums, &musterv1.Usage{Team: u.Team, Owner: u.Owner, SampledGpuMs: 1000, BusyGpuMs: g.rng.Uint64N(1000)})
	}
	for _, w := range g.worlds() {
		if g.rng.IntN(8) > 0 {
			f.Idle = append(f.Idle, &musterv1.GPUFindings_Idle{Generation: w.Generation, IdleNs: g.seconds(0, 36000)})
		}
	}
	return commandOf(nil, f)
}
