package fsm_test

import "testing"

const growthOnClosedHost = "join host:a slots=1, upsert w shape=1 per=1 exec restart=all max=2 pause=30s elastic=1:2, obey, " +
	"exited w/0 code=1, cordon a, join host:b slots=1, +1m, ? w Live #2"

// Under rules 4, a paused world cannot take its growth while one of its hosts is cordoned. The
// scheduler must come to rest all the same. Under later rules, the world leaves that host.
func TestGrowth_WaitsWhileAHostIsClosed(t *testing.T) {
	playGPUs(t, "term version=4, "+growthOnClosedHost+", ? grows to 2 ranks")
	playGPUs(t, "term, "+growthOnClosedHost+", open a, +10m, ? grows to 2 ranks")
}
