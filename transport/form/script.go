package form

import (
	"path/filepath"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// storedScript checks that a request has a script exactly if one of its programs names it. The
// environment and the programs may be nil.
func storedScript(e *musterv1.Environment, programs ...*musterv1.Exec) error {
	isNamed := false
	for _, exec := range programs {
		if err := scriptWord(exec); err != nil {
			return err
		}
		if pinned := exec.GetPinnedScript(); pinned != nil && pinned.Word != exec.Program && !slices.Contains(exec.Args, pinned.Word) {
			return Invalid("spec.exec.pinned_script", "%.80q is not part of the command: specify the program, or one of its arguments", pinned.Word)
		}
		isNamed = isNamed || exec.GetScript() != "" || exec.GetPinnedScript() != nil
	}
	// The node that has encrypted a request has checked it before. No other sender may do that.
	isEncrypted := len(e.GetSealed()) > 0 && len(e.Variables) == 0
	switch hasScript := len(e.GetScript()) > 0; {
	case isNamed && !hasScript && !isEncrypted:
		return Invalid("spec.exec.script", "the job has no stored script: put the file into environment.script")
	case hasScript && !isNamed:
		return Invalid("spec.environment.script", "the command does not use it: "+
			"set exec.script to the word of the command that names the script")
	}
	return nil
}

// scriptWord checks Exec.Script. exec may be nil.
func scriptWord(exec *musterv1.Exec) error {
	const field = "spec.exec.script"
	word := exec.GetScript()
	if word == "" || word == exec.Program {
		return nil
	}
	launcher := filepath.Base(exec.Program)
	switch {
	case !slices.Contains(exec.Args, word):
		return Invalid(field, "%.80q is not part of the command: specify the program, or one of its arguments", word)
	case exec.Mpirun && (launcher == "mpirun" || launcher == "mpiexec"):
		return Invalid(field, "%s would pass the path of a local copy to other hosts, which do not have it: use --upload", launcher)
	}
	return nil
}
