package keeper

import (
	"testing"

	"muster/cmd/internal/sys/proc"

	"github.com/stretchr/testify/assert"
)

// Agents match these words, also in the status of an older keeper. If the test fails, restore the
// sentence.
func TestReleasedSentences_OfKeepers(t *testing.T) {
	g := &guard{group: fakeGroup(t, map[string]string{"memory.events": "oom 1"})}
	var status Status
	new(process).setCause(&status, ending{breach: g.check(), isOfMemory: g.hasMemoryBreach()})
	assert.Regexp(t, `^out of memory: .*; raise --memory$`, status.Failure)
	assert.True(t, status.OutOfMemory)

	left := proc.KillEach([]proc.Entry{{PID: 7}, {PID: 9}}, func(proc.Entry) error { return nil })
	assert.Regexp(t, `^process 7:.*, process 9:`, left)
	assert.Equal(t, []int{7, 9}, Status{Left: left}.LeftProcesses())
	assert.Equal(t, "muster: cannot read the error file ", UnreadError)
}
