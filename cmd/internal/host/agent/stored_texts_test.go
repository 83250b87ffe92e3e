package agent

import (
	"syscall"
	"testing"

	"muster/cmd/internal/child/batchnode"

	"github.com/stretchr/testify/assert"
)

// The rules match the first sentence, and older keepers have stored the others. If the test fails,
// restore the sentence.
func TestReleasedSentences_OfAgents(t *testing.T) {
	assert.Regexp(t, `^its host cannot store `, describeStorage("progress", syscall.ENOSPC))
	assert.Equal(t, "the agent of its host was stopped", stoppedByAgent)
	assert.Equal(t, "its script has cancelled it", batchnode.CancelledByScript)
}
