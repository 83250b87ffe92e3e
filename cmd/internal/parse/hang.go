package parse

import (
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// HangAfter parses a duration or auto, and PHASE=DURATION for phases, with commas between them.
func HangAfter(text string) (*musterv1.HangPolicy, error) {
	const advice = "give a duration or auto, and for phases NAME=duration, such as 5m,start=20m"
	h := &musterv1.HangPolicy{}
	parts := Items(text)
	if len(parts) == 0 {
		return nil, Usagef("--hang-after %q: %s", text, advice)
	}
	for _, part := range parts {
		phase, limit, named := strings.Cut(part, "=")
		phase = strings.TrimSpace(phase)
		if !named {
			phase, limit = "", part
		}
		hasEmptyName := named && phase == ""
		switch after, err := Duration(limit); {
		case phase == "" && Word(limit) == "auto":
			h.AfterNs = -1 // auto
		case err != nil || after <= 0 || hasEmptyName:
			return nil, Usagef("--hang-after %q: %w", text, explained(err, advice))
		case named:
			h.Phases = append(h.Phases, &musterv1.PhaseLimit{Phase: phase, AfterNs: int64(after)})
		default:
			h.AfterNs = int64(after)
		}
	}
	return h, nil
}

// spacedPhase matches the name of a phase with white space around it, which earlier releases kept.
var spacedPhase = lazily(`(^|,)\s[^,]*=|\s=`)

// ReadHangAfter is the Reader of --hang-after. It may warn, but returns the text unchanged.
func ReadHangAfter(text string) (clean, warning string, err error) {
	unnamed := slices.DeleteFunc(Items(text), func(part string) bool { return strings.Contains(part, "=") })
	switch _, err := HangAfter(text); {
	case err != nil: // The command reports the error when it calls HangAfter itself.
	case len(unnamed) > 1:
		warning = "has several durations without a phase name; only the last one is used"
	case spacedPhase().MatchString(text):
		warning = "is read without the spaces around the phase names"
	}
	return text, warning, nil
}
