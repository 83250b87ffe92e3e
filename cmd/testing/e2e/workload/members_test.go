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
		"its state is lost":         {[]Outage{{seconds(102, 103), "a", StateLost}}, nil, ""},
		"its disk hangs":            {[]Outage{{seconds(90, 120), "a", DiskHangs}}, nil, unexplained},
		"it has joined since":       {[]Outage{{seconds(50, 51), "a", StateLost}}, nil, unexplained},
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
			checkLoss(record, "a", time.Unix(60, 0), seconds(99, 112), lease)
			requireVerdict(t, record, c.want)
		})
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
