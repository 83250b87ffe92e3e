package submit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	musterv1 "muster/proto/muster/v1"
)

func TestShellWarnings_OfDrain(t *testing.T) {
	const cordoned, draining = musterv1.Scheduling_STATE_CORDONED, musterv1.Scheduling_STATE_DRAINING
	world := &musterv1.WorldView{World: "shell-1", Spec: &musterv1.WorldSpec{TimeLimitNs: int64(8 * time.Hour)}}
	var given shellWarnings
	for _, step := range []struct {
		name     string
		state    musterv1.Scheduling_State
		by, left time.Duration
		want     string
	}{
		{"a cordon", cordoned, 0, 0, ""},
		{"a drain after the time limit", cordoned, 9 * time.Hour, 9 * time.Hour, ""},
		{"a plan", cordoned, time.Hour, time.Hour, "shell-1 ends in 1h0m0s, when its host a is drained (fan); save your work before that"},
		{"the same plan", cordoned, time.Hour, 6 * time.Minute, ""},
		{"its last minutes", cordoned, time.Hour, 5 * time.Minute, "shell-1 ends in 5m0s, when its host a is drained (fan); save your work before that"},
		{"later in those", cordoned, time.Hour, time.Minute, ""},
		{"a withdrawal", cordoned, 0, 0, "the drain of host a will no longer stop shell-1"},
		{"a short plan", cordoned, time.Minute, time.Minute, "shell-1 ends in 1m0s, when its host a is drained (fan); save your work before that"},
		{"the drain", draining, 0, 0, ""},
	} {
		plan := &musterv1.Scheduling{State: step.state, Reason: "fan", DrainByNs: int64(step.by)}
		hosts := []*musterv1.HostView{{Name: "b"}, {Name: "a", Scheduling: plan, DrainInNs: int64(step.left)}}
		assert.Equal(t, step.want, given.ofDrain(world, hosts), step.name)
	}
}
