package fsm

// A GateUse is one place in the rules that names a gate.
type GateUse struct {
	Place   string // FILE:LINE:COLUMN
	Gate    string
	Version uint32
}

var (
	gateHook func(GateUse) uint32
	// initialUses were evaluated while the package was initialised, before a hook could be set.
	initialUses []GateUse
	// gatedRows are the settings that have a gate, in the order of initialUses.
	gatedRows []*settingRow
)

// GateAt returns the version from which a use of a gate applies. Only the sources that
// rerunWithHookedGates has rewritten call it.
func GateAt(place, gate string, version uint32) uint32 {
	use := GateUse{place, gate, version}
	if gateHook == nil {
		initialUses = append(initialUses, use)
		return version
	}
	return gateHook(use)
}

// HookGates lets a function choose the version of each use of a gate. That includes the uses in the
// table of settings, for which it calls the function at once.
func HookGates(hook func(GateUse) uint32) {
	if gateHook == nil {
		for i := range settingRows {
			if settingRows[i].since != 0 {
				gatedRows = append(gatedRows, &settingRows[i])
			}
		}
	}
	if len(gatedRows) != len(initialUses) {
		panic("the gates in package variables are not those of settingRows; extend HookGates")
	}
	gateHook = hook
	for i, row := range gatedRows {
		row.since = hook(initialUses[i])
	}
}
