package series

import (
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// Points returns the mean of each quantity in each interval of axis. It omits the intervals before
// the first span and after the last span. First is the index of the first interval returned.
func (s *Series) Points(axis *musterv1.SeriesAxis) *musterv1.Series {
	s.mu.Lock()
	defer s.mu.Unlock()
	answer := &musterv1.Series{Damaged: s.damaged}
	if len(s.spans) == 0 {
		return answer
	}
	answer.BeganUnixMs = s.spans[0].FromMs
	for range bounds.Kinds {
		answer.Kinds = append(answer.Kinds, &musterv1.Series_Values{})
	}
	rest := s.spans
	for i := range min(axis.GetPoints(), bounds.MaxPoints) {
		fromMs := axis.FromUnixMs + int64(i)*axis.IntervalMs
		untilMs := fromMs + axis.IntervalMs
		if untilMs <= answer.BeganUnixMs {
			answer.First++
			continue
		}
		for len(rest) > 0 && rest[0].UntilMs <= fromMs {
			rest = rest[1:]
		}
		if len(rest) == 0 {
			break
		}
		point := merge(rest, fromMs, untilMs)
		for kind, list := range answer.Kinds {
			list.Means = append(list.Means, point.Means[kind])
		}
		if point.SavedMs != 0 {
			answer.SavesUnixMs = append(answer.SavesUnixMs, point.SavedMs)
		}
	}
	return answer
}
