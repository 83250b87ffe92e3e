package fsm

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Clients send the umask and the limits of a submitter unasked. So these never keep a world from a
// host, and never make a repeated request differ.

const featureUlimits = "ulimits" // it knows SpawnOrder.Ulimits

// withUlimitsOf returns the spec of a repeated request with the Ulimits of the stored one.
func (s *State) withUlimitsOf(stored, spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if !s.follows(ranksGetUlimits) || proto.Equal(stored.Ulimits, spec.Ulimits) {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Ulimits = stored.Ulimits
	return spec
}

// noteUlimits stores that a rank has started without all Ulimits of its world. The first such rank
// stands for its attempt. The note outlasts the world, since a small limit often ends a program.
func (s *State) noteUlimits(w *world, rec *record, capped *musterv1.Ulimits) {
	if !s.follows(ranksGetUlimits) || w.rec.Spec.GetUlimits() == nil {
		return
	}
	place, _ := w.places.Get(placeOf(w.rec, rec.rank))
	h, text := s.hostAt(place.GetHost()), PrintUlimits(capped)
	switch {
	case h == nil || h.isReserved():
		return
	case h.lacks(featureUlimits):
		text = "ignored the submitter's umask and limits: upgrade its agent"
	case text != "":
		text = "capped the submitter's limits at its hard ones (" + text + "): raise those of its agent if the program needs more"
	default:
		return
	}
	if attempt := fmt.Sprintf("in attempt %d, host ", w.rec.Attempt); !strings.HasPrefix(w.rec.UlimitsNote, attempt) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.UlimitsNote = clip(attempt + h.name + " " + text) })
	}
}

// PrintUlimits lists the values that are present. u may be nil.
func PrintUlimits(u *musterv1.Ulimits) string {
	if u == nil {
		return ""
	}
	var parts []string
	if u.Umask != nil {
		parts = append(parts, fmt.Sprintf("umask %03o", *u.Umask))
	}
	add := func(name string, limit *uint64, format func(int64) string) {
		if limit != nil && *limit > math.MaxInt64 {
			parts = append(parts, name+" unlimited")
		} else if limit != nil {
			parts = append(parts, name+" "+format(int64(*limit)))
		}
	}
	add("stack", u.StackBytes, PrintMemory)
	add("open files", u.OpenFiles, func(n int64) string { return strconv.FormatInt(n, 10) })
	add("core files", u.CoreBytes, PrintMemory)
	add("locked memory", u.LockedBytes, PrintMemory)
	return strings.Join(parts, ", ")
}
