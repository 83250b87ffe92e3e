package local

import (
	"fmt"
	"os"
	"strings"
)

// Runs reports whether a process exists and is no zombie. It needs Linux, like Parent.
func Runs(pid int) bool {
	state, _ := stat(pid)
	return state != "" && state != "Z" && state != "X"
}

// Parent returns the id of the parent of a process, or 0 if the process does not exist.
func Parent(pid int) int {
	_, parent := stat(pid)
	return parent
}

func stat(pid int) (state string, parent int) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // an empty text says that it is gone
	_, rest, _ := strings.Cut(string(text), ") ")             // the format is "PID (NAME) STATE PPID ..."
	_, _ = fmt.Sscan(rest, &state, &parent)
	return state, parent
}
