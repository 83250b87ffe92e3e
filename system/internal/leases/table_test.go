package leases

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTable_LeaseOutlastsItsCalls(t *testing.T) {
	const never = 1000
	key := Key{"ann", "1"}
	for name, c := range map[string]struct {
		do    func(*Table)
		ticks int
	}{
		"unknown":               {func(*Table) {}, 61},
		"held":                  {func(t *Table) { t.Hold(key) }, never},
		"held by another owner": {func(t *Table) { t.Hold(Key{"bob", "1"}) }, 61},
		"cut off":               {func(t *Table) { t.Hold(key)(false) }, 61},
		"hung up":               {func(t *Table) { t.Hold(key)(true) }, 4},
		"one of two hung up":    {func(t *Table) { t.Hold(key); t.Hold(key)(true) }, never},
		"killed":                {func(t *Table) { t.Hold(key); t.End(key, Killed) }, 0},
		"done":                  {func(t *Table) { t.End(key, Done); t.Hold(key)(true) }, 61},
		"hung up in a freeze":   {func(t *Table) { t.Hold(key)(true); t.Advance(time.Hour) }, 60},
		"noticed after it":      {func(t *Table) { t.Advance(time.Hour); t.Hold(key)(true) }, 61},
	} {
		table, ticks := NewTable(), 0
		c.do(table)
		for ; ticks < never; ticks++ {
			if _, hasEnded := table.Check(key, true); hasEnded {
				break
			}
			table.Advance(Tick)
		}
		require.Equal(t, c.ticks, ticks, name)
	}
}

func TestTable_ForgetsLeasesThatNothingNeeds(t *testing.T) {
	table := NewTable()
	table.Hold(Key{ID: "left"})(false)
	table.Hold(Key{ID: "held"})
	for range maxUnneeded + 1 {
		table.Advance(Tick)
	}
	require.Len(t, table.leases, 1)
}
