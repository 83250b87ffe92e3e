package fsm

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestRecord_Clone checks that changes of a clone leave the original unchanged.
func TestRecord_Clone(t *testing.T) {
	var shared interner
	rec := shared.recordOf(fullRecord(t))
	before := appendMember(nil, rec, 0, procKind)
	c := rec.clone()
	c.incarnation = 7
	c.setHighestOrder(7)
	c.setTexts("other", "elsewhere", []byte("another"))
	c.setHealth(musterv1.Health_HEALTH_FAILED, "changed")
	c.setLabels(nil)
	c.setFailedActors(nil, 0)
	c.setAssignment(nil)
	c.setProgress(nil)
	c.setTeam("")
	require.Equal(t, before, appendMember(nil, rec, 0, procKind))
	require.NotEqual(t, before, appendMember(nil, c, 0, procKind))
	require.True(t, c.joinedWith([]byte("another")))
	c.setHealth(musterv1.Health_HEALTH_ALIVE, "")
	c.setHighestOrder(0)
	require.Nil(t, c.extra)
}

// TestRecord_Size checks the memory of a million members: the size of a record, and that a plain
// one needs a single allocation besides its texts.
func TestRecord_Size(t *testing.T) {
	require.LessOrEqual(t, reflect.TypeFor[record]().Size(), uintptr(80))
	var shared interner
	p := &musterv1.ProcRecord{Proc: &musterv1.ProcRef{World: "w"}, Key: "k", Machine: "m"}
	shared.recordOf(p)
	require.Equal(t, 1.0, testing.AllocsPerRun(100, func() { shared.recordOf(p) }))
}
