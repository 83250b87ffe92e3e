package migrate

import (
	"fmt"
	"strings"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxEventRanks is the limit of Event.ranks, in bytes.
const maxEventRanks = 16 << 10

// emit adds an event of the conversion, and returns its number.
func (s *state) emit(e *musterv1.Event) uint64 {
	e.Number, e.ClockNs, e.WallMs = s.draw(), s.core.ClockNs, s.core.WallMs
	s.events = append(s.events, e)
	return e.Number
}

// convertEvents gives the events their positions, which the earlier release did not count.
func (s *state) convertEvents() {
	positions := map[uint64]uint64{} // of the worlds that have a record, by generation
	for _, w := range s.worlds {
		positions[w.Generation] = 0
	}
	for _, w := range s.ended {
		positions[w.Generation] = 0
	}
	for i, e := range s.events {
		e.Position = uint64(i + 1)
		if last, known := positions[e.Generation]; known && e.World != "" {
			e.WorldPosition, positions[e.Generation] = last+1, last+1
		}
		e.Ranks, e.MoreRanks = id.CutRuns(e.Ranks, maxEventRanks)
		if e.Role == musterv1.Role_ROLE_HOST {
			e.Text = hostEventText(e)
		}
	}
	if surplus := len(s.events) - int(s.core.Settings.Events); surplus > 0 {
		s.core.EventsDropped = max(s.core.EventsDropped, s.events[surplus-1].Number)
	}
}

// hostEventText names the host and the kind, since clients now show only the text of such an event.
func hostEventText(e *musterv1.Event) string {
	kind := strings.TrimPrefix(strings.TrimPrefix(e.Kind.String(), "KIND_"), "PROC_")
	return fsm.Clip(fmt.Sprintf("host rank %s %s: %s", id.FormatRuns(e.Ranks), strings.ToLower(strings.ReplaceAll(kind, "_", " ")), e.Text))
}
