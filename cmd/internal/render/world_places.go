package render

import (
	"fmt"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxPlaces is the number of places that are listed. A place is a range of ranks on one host.
const maxPlaces = 8

// holdingPairs describes a world's places, its GPUs, the time it has used, and a coming preemption.
func holdingPairs(view *musterv1.ViewResponse, world *musterv1.WorldView) (pairs [][2]string) {
	if len(world.GetPlaces()) > 0 {
		pairs = append(pairs, [2]string{"Places", placesText(world)})
	}
	if world.GetGpus() > 0 {
		pairs = append(pairs, [2]string{"GPUs held", fmt.Sprint(world.GetGpus())})
	}
	if world.GetTimeUsedNs() > 0 || world.GetSpec().GetTimeLimitNs() != 0 {
		pairs = append(pairs, [2]string{"Time used", ageText(world.GetTimeUsedNs())})
	}
	if at := world.GetPreemptedAtNs(); at != 0 {
		pairs = append(pairs, [2]string{"Preemption", "after its next checkpoint, or in " + ageText(at-view.GetClockNs()) + " at the latest"})
	}
	return pairs
}

// placesText returns, for example: ranks 0-3 on node-a, rank 4 on node-b.
func placesText(world *musterv1.WorldView) string {
	var places []string
	for _, p := range world.GetPlaces() {
		if len(places) == maxPlaces {
			return fmt.Sprintf("%s and more; 'muster ps %s' lists all ranks", strings.Join(places, ", "), world.GetWorld())
		}
		subject := "ranks"
		if p.GetRanks() == 1 {
			subject = "rank"
		}
		ranks := id.FormatRun(p.GetFirstRank(), p.GetFirstRank()+p.GetRanks())
		places = append(places, fmt.Sprintf("%s %s on %s", subject, ranks, p.GetHost()))
	}
	return strings.Join(places, ", ")
}
