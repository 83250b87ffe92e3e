package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func named(hosts ...string) option  { return func(r *request) { r.Hosts = hosts } }
func avoids(hosts ...string) option { return func(r *request) { r.AvoidHosts = hosts } }

func TestNamedHosts_InAnIdlePool(t *testing.T) {
	for _, c := range []struct {
		name    string
		ranks   int
		options []option
		places  string
	}{
		{"only", 6, []option{named("b", "d")}, "b:3 d:3"},
		{"places that share", 2, []option{perHost(1), named("c")}, "c:1 c:1"},
		{"avoided", 1, []option{avoids("a", "e")}, "b:1"},
		{"required", 3, []option{perHost(1), distinct, named("d"), avoids("a", "e")}, "b:1 c:1 d:1"},
		{"required and whole", 2, []option{perHost(1), whole, named("d"), avoids("e")}, "a:4 d:4"},
		{"required in one rack", 2, []option{perHost(1), distinct, same("rack"), named("d")}, "c:1 d:1"},
		{"required in two racks", 3, []option{perHost(1), distinct, same("rack"), named("a", "d")}, ""},
		{"required and small", 5, []option{perHost(4), distinct, named("e")}, "a:4 e:1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPool(t).hosts(4, 0, "a,rack=1", "b,rack=1", "c,rack=2", "d,rack=2").hosts(1, 0, "e,rack=1")
			p.create("w", c.ranks, c.options...)
			p.has("w", c.places)
		})
	}
}

func TestNamedHosts_ARequiredHostIsReserved(t *testing.T) {
	p := newPool(t).hosts(1, 0, "a", "b", "c", "d")
	p.create("other", 1, named("c"), limit(time.Hour))
	p.create("w", 2, perHost(1), distinct, named("c"))
	p.waits("w", "the hosts that it names are busy, or too few others have room; reserved")
	require.Equal(t, time.Hour+stopTime, p.startsIn("w"))
	p.Stop("other")
	p.has("w", "a:1 c:1")
}

func TestNamedHosts_InAGang(t *testing.T) {
	p := newPool(t).hosts(1, 0, "a", "b", "c", "d")
	p.create("other", 1, named("d"), limit(time.Hour))
	p.Gang(func() {
		p.create("any", 1)
		p.create("w", 2, perHost(1), distinct, named("d"))
	})
	require.Equal(t, time.Hour+stopTime, p.startsIn("w"))
	p.Stop("other")
	p.has("w", "a:1 d:1")
}
