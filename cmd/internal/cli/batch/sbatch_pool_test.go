package batch

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// The job fits on the host big, or else on a and b together.
func TestPlace_SizesForHostsThatCanRunTheJob(t *testing.T) {
	type view = musterv1.HostView
	labels := func(rack string) []*musterv1.Label {
		return []*musterv1.Label{{Key: "disk", Value: "ssd"}, {Key: "rack", Value: rack}}
	}
	host := func(name string, devices ...string) *view {
		return &view{Name: name, Health: musterv1.Health_HEALTH_ALIVE, Labels: labels("1"), Spec: &musterv1.HostSpec{
			MilliCpus: 4000, Devices: devices, Features: []string{"image", "steps", "unprivileged"},
		}}
	}
	only := func(features string) func(big, a *view) {
		return func(big, _ *view) { big.Spec.Features = strings.Fields(features) }
	}
	draining := &musterv1.Scheduling{State: musterv1.Scheduling_STATE_DRAINING}
	const day = int64(24 * time.Hour)
	drainIn := func(ns int64, h *view, used ...string) {
		h.Scheduling = &musterv1.Scheduling{State: musterv1.Scheduling_STATE_CORDONED, Backfill: true}
		h.DrainInNs, h.UsedDevices = ns, used
	}
	failed := []*musterv1.GPUState{{Gpu: &musterv1.GPU{Device: "3"}, WhyOut: "Xid 48"}}
	spec := &musterv1.WorldSpec{On: labels("")[:1], Same: "rack", Exec: &musterv1.Exec{Image: &musterv1.Image{Name: "i"}}}
	demand := demandOfBatch(spec, &musterv1.Grant{Role: musterv1.Grant_ROLE_USER, Team: "red"})
	size, err := slurm.ReadSize(slurm.Settings{{Option: slurm.SbatchOptions().Named("gpus"), Value: "4"}})
	require.NoError(t, err)
	for name, c := range map[string]struct {
		change       func(big, a *view)
		nodes, notes int
	}{
		"own team":         {func(big, _ *view) { big.Team = "red" }, 1, 0},
		"busy":             {func(big, _ *view) { big.UsedDevices = big.Spec.Devices }, 1, 0},
		"drained":          {func(big, _ *view) { big.Scheduling = draining }, 2, 0},
		"drain in time":    {func(big, _ *view) { drainIn(day, big) }, 1, 0},
		"drain too soon":   {func(big, _ *view) { drainIn(day-1, big) }, 2, 0},
		"busy, then drain": {func(big, _ *view) { drainIn(2*day, big, "0") }, 2, 0},
		"no other choice":  {func(big, a *view) { drainIn(2*day, big, "0", "1", "2"); drainIn(1, a) }, 1, 0},
		"lost":             {func(big, _ *view) { big.Health = musterv1.Health_HEALTH_EXPIRED }, 2, 0},
		"set aside":        {func(big, _ *view) { big.Unwell = "full disk" }, 2, 0},
		"failed GPU":       {func(big, _ *view) { big.Gpus = failed }, 2, 0},
		"survivor":         {func(big, _ *view) { big.Survivors = []*musterv1.Survivor{{Devices: []string{"0"}}} }, 2, 0},
		"other team":       {func(big, _ *view) { big.Team = "blue" }, 2, 0},
		"no label":         {func(big, _ *view) { big.Labels = big.Labels[1:] }, 2, 0},
		"old agent":        {only("image unprivileged"), 2, 0},
		"no images":        {only("steps unprivileged"), 2, 0},
		"runs as root":     {only("image steps"), 2, 0},
		"too few are open": {func(big, a *view) { big.Gpus, a.Scheduling, big.Scheduling = failed, draining, draining }, 1, 1},
		"two racks":        {func(big, a *view) { big.Scheduling, a.Labels = draining, labels("2") }, 1, 1},
		"a drain may end":  {func(big, a *view) { big.Team, a.Scheduling = "blue", draining }, 2, 1},
	} {
		big, a, b := host("big", "0", "1", "2", "3"), host("a", "0", "1"), host("b", "0", "1")
		c.change(big, a)
		p, err := size.Place([]slurm.Host{hostOfPool(big, &demand, day), hostOfPool(a, &demand, day), hostOfPool(b, &demand, day)})
		require.NoError(t, err, name)
		require.Equal(t, c.nodes, p.Nodes, name)
		require.Len(t, p.Notes, c.notes, name)
	}
}
