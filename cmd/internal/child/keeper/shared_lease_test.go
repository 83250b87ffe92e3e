package keeper

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLease_Judge(t *testing.T) {
	const s = time.Second
	runs, overtime, paused := "may run and resume", "may run", "is paused"
	cases := map[string]struct {
		pause  Pause
		change func(*Lease)
		now    time.Duration
		want   string
		check  time.Duration
	}{
		"within the lease":           {Pause{}, func(*Lease) {}, 5 * s, runs, 10 * s},
		"at its end":                 {Pause{}, func(*Lease) {}, 10 * s, paused, 10 * s},
		"within the wait":            {Pause{After: 60 * s}, func(*Lease) {}, 69 * s, runs, 70 * s},
		"an unconfirmed run":         {Pause{Order: 8, After: 60 * s}, func(*Lease) {}, 10 * s, paused, 10 * s},
		"a run that never restarts":  {Pause{OnlyUnconfirmed: true}, func(*Lease) {}, 999 * s, runs, 0},
		"such a run, unconfirmed":    {Pause{Order: 8, OnlyUnconfirmed: true}, func(*Lease) {}, 10 * s, paused, 10 * s},
		"a late grant is no shorter": {Pause{}, func(l *Lease) { l.Grant(8*s, 0) }, 9 * s, runs, 10 * s},
		"evidence in time":           {Pause{}, func(l *Lease) { l.Postpone(9*s, 18*s) }, 12 * s, overtime, 13 * s},
		"evidence too late":          {Pause{}, func(l *Lease) { l.Postpone(11*s, 18*s) }, 12 * s, paused, 10 * s},
		"a chain of evidence":        {Pause{}, func(l *Lease) { l.Postpone(9*s, 18*s); l.Postpone(17*s, 26*s) }, 20 * s, overtime, 21 * s},
		"a gap in the evidence":      {Pause{}, func(l *Lease) { l.Postpone(9*s, 18*s); l.Postpone(19*s, 28*s) }, 20 * s, paused, 10 * s},
		"an extension":               {Pause{}, func(l *Lease) { l.Extend(900 * s) }, 500 * s, overtime, 501 * s},
		"an extension given up":      {Pause{}, func(l *Lease) { l.Extend(900 * s); l.Extend(0) }, 500 * s, paused, 10 * s},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			lease := &Lease{}
			lease.Grant(10*s, 7)
			c.change(lease)
			verdict := lease.Judge(&Spec{Pause: &c.pause}, c.now)
			require.Equal(t, Verdict{MayRun: c.want != paused, MayResume: c.want == runs, NextCheck: c.check}, verdict)
		})
	}
}
