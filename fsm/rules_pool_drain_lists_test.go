package fsm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A state with a larger answer could not be written to a file.
func TestShortenAnswers_TheLongestListFitsInARecord(t *testing.T) {
	reason, caller := strings.Repeat("r", maxText), strings.Repeat("c", MaxName)
	stored := &musterv1.Scheduling{
		State: musterv1.Scheduling_STATE_DRAINING, Reason: reason, Caller: caller,
		SinceNs: maxClock, SinceUnixMs: maxClock, GraceNs: maxClock, DrainByNs: maxTimeout, DrainGraceNs: maxTimeout,
		Backfill: true, IsOutOfService: true, Cordon: &musterv1.Scheduling_Cordon{Reason: reason, Caller: caller},
	}
	list := &musterv1.ScheduleHostResponse{Number: maxNumber}
	for range MaxScheduledHosts {
		list.Hosts = append(list.Hosts, &musterv1.ScheduleHostResponse{
			Scheduling: stored, Operation: maxNumber, Worlds: []string{caller}, AwaitedWorlds: []string{caller}, Number: maxNumber, DrainInNs: maxTimeout,
		})
	}
	shortenAnswers(list.Hosts)
	require.Less(t, proto.Size(list), maxRecord-4*MaxName)
	require.Equal(t, reason, list.Hosts[0].Scheduling.Reason)
	require.Equal(t, reason, stored.Reason, "the record of a host must not change")
}
