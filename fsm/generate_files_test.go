package fsm_test

import musterv1 "muster/proto/muster/v1"

// askForFiles may add a stored script and an error file. It draws no random number, so the other
// inputs of a seed stay the same.
func (g *generator) askForFiles(spec *musterv1.WorldSpec) {
	if g.State.MachineVersion() < 4 {
		return
	}
	switch g.State.Number() % 7 {
	case 0:
		spec.Exec.Script = spec.Exec.Program
	case 1:
		spec.ErrorFile = "%x-%j.err"
	case 2:
		spec.ErrorFile = spec.LogFile
	}
}
