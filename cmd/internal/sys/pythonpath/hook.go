package pythonpath

import (
	"path/filepath"
	"slices"
	"strings"
)

// HookName is the name of the file with the hook. Package environ and the hook of --standby know
// it too.
const HookName = "muster-collectives.zip"

func isHook(path string) bool { return filepath.Base(path) == HookName }

// HookIn returns the hook at the head of a PYTHONPATH; empty if there is none.
func HookIn(search string) string {
	if head, _, _ := strings.Cut(search, ":"); isHook(head) {
		return head
	}
	return ""
}

// WithHook returns a PYTHONPATH that begins with a hook, and has no other.
func WithHook(search, hook string) string {
	others := slices.DeleteFunc(filepath.SplitList(search), isHook)
	return strings.Join(append([]string{hook}, others...), ":")
}
