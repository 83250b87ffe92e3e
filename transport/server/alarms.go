package server

import (
	"cmp"
	"regexp"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// AlarmInterval is how often a node should check its own alarms, to know since when they are on.
const AlarmInterval = 5 * time.Second

var quotedCommand = regexp.MustCompile("['`](muster [^'`]+)['`]")

// NewAlarms returns an alarm for each text, with the first command that the text quotes.
func NewAlarms(kind, node string, texts ...string) (alarms []*musterv1.Alarm) {
	for _, text := range texts {
		a := &musterv1.Alarm{Kind: kind, Node: node, Text: text}
		if quoted := quotedCommand.FindStringSubmatch(text); quoted != nil && kind != "refusals" { // those quote strangers
			a.Command = quoted[1]
		}
		alarms = append(alarms, a)
	}
	return alarms
}

// AlarmClock remembers since when alarms are on. The zero value is ready. Safe for concurrent use.
type AlarmClock struct {
	mu      sync.Mutex
	since   map[[2]string]int64 // by kind and node
	checked time.Time
}

// Date sets the time of all alarms that are on now, and returns them.
func (c *AlarmClock) Date(alarms []*musterv1.Alarm) []*musterv1.Alarm {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.since
	if time.Since(c.checked) > 3*AlarmInterval {
		before = nil // they may have been off in between
	}
	c.since, c.checked = map[[2]string]int64{}, time.Now()
	for _, a := range alarms {
		key := [2]string{a.Kind, a.Node}
		a.SinceUnixMs = cmp.Or(a.SinceUnixMs, before[key], c.checked.UnixMilli())
		c.since[key] = a.SinceUnixMs
	}
	return alarms
}

// distinct sorts alarms by their texts, and keeps the oldest of those that several nodes report.
func distinct(alarms []*musterv1.Alarm) []*musterv1.Alarm {
	slices.SortFunc(alarms, func(a, b *musterv1.Alarm) int {
		return cmp.Or(cmp.Compare(a.Text, b.Text), cmp.Compare(a.SinceUnixMs, b.SinceUnixMs))
	})
	return slices.CompactFunc(alarms, func(a, b *musterv1.Alarm) bool { return a.Text == b.Text })
}
