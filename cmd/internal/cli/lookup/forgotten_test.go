package lookup

import (
	"testing"

	"github.com/stretchr/testify/assert"

	musterv1 "muster/proto/muster/v1"
)

func TestEndInEvents(t *testing.T) {
	exit := func(generation uint64, code uint32) *musterv1.Event {
		return &musterv1.Event{Generation: generation, Health: musterv1.Health_HEALTH_FAILED, Exit: &musterv1.Exit{Code: code}}
	}
	failed := func(generation uint64) *musterv1.Event {
		return &musterv1.Event{Generation: generation, Status: musterv1.Status_STATUS_FAILED}
	}
	for want, events := range map[uint32][]*musterv1.Event{
		0: {exit(7, 3), {Generation: 7, Status: musterv1.Status_STATUS_COMPLETED}}, // after a restart
		1: {exit(6, 9), failed(6), failed(7)},                                      // after an earlier job
		3: {exit(7, 3), failed(7), exit(8, 9), failed(8)},                          // before a later job
		5: {exit(8, 5), failed(8), exit(9, 2), failed(9), failed(7)},               // an array
	} {
		end := &endInEvents{generation: 7, codes: map[uint64]uint32{}}
		for _, e := range events {
			end.add(e)
		}
		assert.True(t, end.isKnown)
		assert.Equal(t, want, end.code)
	}
}
