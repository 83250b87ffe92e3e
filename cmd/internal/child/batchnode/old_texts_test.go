package batchnode

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestHead_TakesTheTimeLimitFromTheOrder(t *testing.T) {
	line := func(atTimeLimit *bool, reason string) string {
		return outputOfHead(t, func(h *head) {
			h.atTimeLimit.Store(atTimeLimit)
			h.noteCancellation(reason)
		})
	}
	const due = "DUE TO TIME LIMIT"
	assert.NotContains(t, line(new(false), "wrong time limit"), due)
	assert.Contains(t, line(new(true), "its time is up"), due)
	assert.Contains(t, line(nil, "reached its time limit of 1h"), due, "an older agent gives only the text")
}
