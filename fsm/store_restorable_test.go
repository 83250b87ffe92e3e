package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestMaxRestoreBytes_CoversTheState: a state whose tables are all full can be restored. Records
// that hold a request count with the largest frame. Others count with several times their usual
// size. Members and the events of worlds count as the default settings allow.
func TestMaxRestoreBytes_CoversTheState(t *testing.T) {
	most := map[string]int64{}
	for _, row := range settingRows {
		most[row.name] = row.most
	}
	const small, medium = 512, 8 << 10
	members, ended := int64(DefaultSettings().SharedMembers), most["ended-worlds"]
	worlds := maxWorlds + ended
	bytesOf := map[string]int64{
		"core":         maxRecord,
		"node":         100 * maxNodeBytes,
		"world":        maxWorlds * maxRecord,
		"ended":        ended * maxRecord,
		"job":          worlds * maxRecord,
		"environment":  maxEnvironmentSpace + 2*worlds*small,
		"proc":         members * small,
		"place":        members * small / 4,
		"stop_target":  members * small / 2,
		"detached":     maxDetached * small,
		"stop":         worlds * medium,
		"request":      maxRequestBytes + most["request-table"]*small,
		"event":        (most["events"] + worlds*int64(DefaultSettings().WorldEvents)) * small,
		"audit":        maxAuditEvents * medium,
		"backlog":      maxBacklogs * (maxBacklogBytes + medium),
		"host":         maxHosts * medium,
		"access":       maxIdentities * medium,
		"browser":      maxBrowsers * medium,
		"group_rule":   maxGroupRules * small,
		"unix_bar":     maxBars * small,
		"ended_ranks":  maxOutcomeBytes,
		"team":         maxTeams * medium,
		"usage":        maxUsageRecords * small,
		"archive":      maxArchives * medium,
		"job_outcomes": (maxLivingTasks + maxEndedBlocks*outcomesPerBlock) * outcomeBytes,
		"past_job":     MaxHistory * (maxPastBytes + maxBatchBytes + maxRunBytes + maxPastBillBytes),
	}
	var total int64
	kinds := (&musterv1.Record{}).ProtoReflect().Descriptor().Fields()
	for i := range kinds.Len() {
		kind := string(kinds.Get(i).Name())
		require.Positive(t, bytesOf[kind], "add a row for the records of kind %s", kind)
		total += bytesOf[kind]
	}
	require.LessOrEqual(t, total, MaxRestoreBytes)
}
