package fsm_test

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/testing/need"
	"muster/fsm"
)

// gatesWithoutOldPath has the gates whose deletion no log can notice, each with the reason. The
// test replays all logs for each of them, so record a log if there can be one.
var gatesWithoutOldPath = map[string]string{}

// TestGates_AreHeldByGoldens: TestGolden fails if a released gate loses one of its two paths. For
// the new path, the test closes each use of the gate in turn. For the old path, it opens all uses
// at once, which has the effect of deleting the gate.
func TestGates_AreHeldByGoldens(t *testing.T) {
	need.Long(t, "check-gates")
	if !areGatesHooked() {
		rerunWithHookedGates(t)
		return
	}
	search, gates := newHolderSearch(t), releasedGates(t)
	_, uses := hookedSources(t)
	for _, gate := range slices.Sorted(maps.Keys(gates)) {
		t.Run(fmt.Sprintf("v%d/%s", gates[gate], gate), func(t *testing.T) {
			for _, use := range uses {
				closed := forcing{gate: gate, place: use.Place, version: alwaysClosed}
				if use.Gate == gate && search.find(t, closed, use.Version) == nil {
					t.Errorf("%s: no golden log depends on the new path; before a release, add a script that does", use.Place)
				}
			}
			holder := search.find(t, forcing{gate: gate, version: alwaysOpen}, gates[gate])
			_, isListed := gatesWithoutOldPath[gate]
			switch {
			case holder == nil && !isListed:
				t.Error("no golden log depends on the old path; record one as golden_old_paths_test.go describes")
			case holder != nil && isListed:
				t.Errorf("%s depends on the old path; remove the gate from gatesWithoutOldPath", holder.fullName())
			}
		})
	}
	for gate := range gatesWithoutOldPath {
		assert.NotZero(t, gates[gate], "%s is not a released gate; remove it from gatesWithoutOldPath", gate)
	}
}

// releasedGates returns the version of each gate, except those of the open version, which has no
// goldens yet.
func releasedGates(t *testing.T) map[string]uint32 {
	gates := gateVersions(t)
	_, err := os.Stat(fmt.Sprintf("%s/v%d.zip", goldenDir, fsm.MachineVersion))
	if err != nil {
		maps.DeleteFunc(gates, func(_ string, version uint32) bool { return version == fsm.MachineVersion })
	}
	return gates
}
