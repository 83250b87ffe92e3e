package workload

import (
	"testing"
	"time"
)

func TestCheckLoss(t *testing.T) {
	const lease, unexplained = 10 * time.Second, "has expired"
	seconds := func(from, to int64) Span { return Span{time.Unix(from, 0), time.Unix(to, 0)} }
	out := func(machine string, from, to int64) Outage { return Outage{Span: seconds(from, to), Machine: machine} }
	for name, c := range map[string]struct {
		outages  []Outage
		restores []Span
		want     string
	}{
		"healthy":                   {nil, nil, unexplained},
		"cut off":                   {[]Outage{out("a", 102, 109)}, nil, ""},
		"gone for good":             {[]Outage{{Span: Span{From: time.Unix(102, 0)}, Machine: "a"}}, nil, ""},
		"a blip":                    {[]Outage{out("a", 103, 105)}, nil, unexplained},
		"blips in a row":            {[]Outage{out("a", 102, 103), out("a", 106, 108)}, nil, ""},
		"blips at once":             {[]Outage{out("a", 103, 105), out("a", 103, 105)}, nil, unexplained},
		"its state is lost":         {[]Outage{{Span: seconds(102, 103), Machine: "a", Fault: StateLost}}, nil, ""},
		"its disk hangs":            {[]Outage{{Span: seconds(90, 120), Machine: "a", Fault: DiskHangs}}, nil, unexplained},
		"it has joined since":       {[]Outage{{Span: seconds(50, 51), Machine: "a", Fault: StateLost}}, nil, unexplained},
		"long ago":                  {[]Outage{out("a", 50, 99)}, nil, unexplained},
		"the servers and others":    {[]Outage{out("", 90, 120), out("b", 90, 120)}, nil, unexplained},
		"a restore alone":           {nil, []Span{seconds(100, 101)}, unexplained},
		"a restore after an outage": {[]Outage{out("a", 50, 51)}, []Span{seconds(100, 101)}, ""},
		"an earlier restore":        {[]Outage{out("a", 50, 51)}, []Span{seconds(97, 98)}, unexplained},
		"and then an election":      {[]Outage{out("a", 50, 51), out("", 105, 109)}, []Span{seconds(97, 98)}, ""},
		"a far earlier restore":     {[]Outage{out("a", 50, 51), out("", 105, 109)}, []Span{seconds(90, 91)}, unexplained},
	} {
		t.Run(name, func(t *testing.T) {
			record := &Record{outages: c.outages, restores: c.restores}
			checkLoss(record, "a", time.Unix(60, 0), time.Unix(97, 0), seconds(99, 112), lease)
			requireVerdict(t, record, c.want)
		})
	}
}

// The cluster clock stands still without a leader, so a grace can be longer by our clock.
func TestMembersCheck_CountsTheGraceInClusterTime(t *testing.T) {
	for expiry, want := range map[time.Duration]string{112200 * time.Millisecond: "", 114500 * time.Millisecond: "has expired"} {
		record := &Record{
			restores: []Span{{second(99.5), second(100)}},
			outages:  []Outage{{Span: Span{second(100), second(105)}}, {Span: Span{second(114), second(115)}}},
		}
		reads := &operations{}
		for at, clock := 99.0, 99*time.Second; at < 120; at, clock = at+0.5, clock+500*time.Millisecond {
			if clock == 100500*time.Millisecond {
				at += 4 // without a leader
			}
			reads.history = append(reads.history, operation{Span: Span{From: second(at)}, verb: verbRead, clock: clock})
		}
		lost := loss{machine: memberName(leavingRank), clock: expiry, seen: second(expiry.Seconds() + 4)}
		a := &members{cfg: &Config{Record: record, Lease: 10 * time.Second}, operations: reads, watchers: &watchers{losses: []loss{lost}}}
		a.check()
		requireVerdict(t, record, want)
	}
}

func TestCheckVerdict(t *testing.T) {
	life := Span{time.Unix(100, 0), time.Unix(130, 0)}
	for record, want := range map[*Record]string{
		{outages: []Outage{{Span: life, Machine: "a"}}}: "",
		{restores: []Span{life}}:                        "",
		{outages: []Outage{{Span: life}}}:               "has ended a",
	} {
		checkVerdict(record, "a", life, 10*time.Second)
		requireVerdict(t, record, want)
	}
}
