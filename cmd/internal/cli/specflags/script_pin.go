package specflags

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A job waits in the queue while its owner edits the script for the next one. So submit sends the
// content of the script along, and hosts compare the file with it: see PinnedScript in the API.

// Pin is a script that a program is to run as it is now. The zero value stands for none.
type Pin struct {
	word    string
	content []byte
}

// interpreterName matches the programs that run the script among their arguments.
var interpreterName = regexp.MustCompile(`^(python[\d.]*|pypy3?|uv|Rscript|julia|perl|(ba|da|k|z|t?c)?sh|torchrun|accelerate|deepspeed)$`)

func isInterpreter(word string) bool { return interpreterName.MatchString(filepath.Base(word)) }

// wrappers are the programs that run the command which follows their options.
var wrappers = []string{"env", "nice", "nohup", "numactl", "stdbuf", "taskset", "time", "timeout"}

// wrapperOption matches an option, an assignment or a number.
var wrapperOption = regexp.MustCompile(`^[-\d]|=`)

// isWrapped reports whether the words between a wrapper and a script name no other program.
func isWrapped(words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool { return !wrapperOption.MatchString(word) })
}

// scriptToPin returns the script that a program must run as it is now; the zero value if it has
// none. found is a result of takeCommand.
func (f *Submit) scriptToPin(exec *musterv1.Exec, found commandScript) Pin {
	command := append([]string{exec.Program}, exec.Args...)
	if isInterpreter(found.word) { // such as a shim of pyenv
		found = f.scriptAmongArguments(io.Discard, command)
	}
	at := slices.Index(command, found.word)
	// Any other program, such as pytest or cp, may give the name of the file a meaning.
	isRun := at == 0 || (at > 0 && slices.ContainsFunc(command[:at], isInterpreter) && !slices.Contains(command[:at], "pytest"))
	isRun = isRun || (at > 0 && slices.Contains(wrappers, filepath.Base(exec.Program)) && isWrapped(command[1:at]))
	isInUpload := exec.WorkingDirectory == "" && !filepath.IsAbs(found.word)
	outside, _ := f.world.program.image.hostPath(found.word, exec.WorkingDirectory)
	// mpirun starts the script on other hosts, which may lack a copy.
	if found.text == "" || !isRun || isInUpload || outside != found.word || exec.Mpirun {
		return Pin{}
	}
	return Pin{found.word, []byte(found.text)}
}

// PinScripts gives each of some specs its pin, and returns a copy of their common environment with
// the content. e may be nil. After an error, nothing has changed.
func PinScripts(e *musterv1.Environment, specs []*musterv1.WorldSpec, pins []Pin) (*musterv1.Environment, error) {
	var all []byte
	for _, pin := range pins {
		if !bytes.Contains(all, pin.content) { // roles often share a script
			all = append(all, pin.content...)
		}
	}
	pinned, err := client.NewScriptEnvironment(nil, all)
	if err != nil {
		return nil, err
	}
	pinned.Variables = e.GetVariables()
	if len(pinned.Variables)+len(pinned.Script) > fsm.MaxEnvironment {
		return nil, fmt.Errorf("cannot store the script: with your environment, it has more than %d KiB", fsm.MaxEnvironment>>10)
	}
	for i, pin := range pins {
		if pin.word != "" {
			offset := bytes.Index(all, pin.content)
			specs[i].Exec.PinnedScript = &musterv1.PinnedScript{Word: pin.word, Offset: uint32(offset), Size: uint32(len(pin.content))}
		}
	}
	return pinned, nil
}

// IsSet reports whether there is a script.
func (p Pin) IsSet() bool { return p.word != "" }
