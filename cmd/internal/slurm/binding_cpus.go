package slurm

import (
	"slices"
	"strings"
)

// The value of --cpu-bind is a list of words. Muster follows only "none", and is always "quiet". It
// ignores all other values, such as cores or map_cpu:1,0, and divides the CPUs evenly.

// DisablesCPUBinding reports whether a value of --cpu-bind lets each task use all CPUs of its node.
func DisablesCPUBinding(value string) bool {
	return slices.ContainsFunc(cpuBindingWords(value), func(word string) bool { return isAmong(word, "none no") })
}

// isIgnoredCPUBinding reports whether s is a --cpu-bind that asks for something and has no effect.
func (s Setting) isIgnoredCPUBinding() bool {
	if s.Name != "cpu-bind" || DisablesCPUBinding(s.Value) {
		return false
	}
	return slices.ContainsFunc(cpuBindingWords(s.Value), func(word string) bool { return !isAmong(word, "quiet q") })
}

func cpuBindingWords(value string) []string {
	return strings.FieldsFunc(strings.ToLower(value), func(r rune) bool { return r == ',' })
}
