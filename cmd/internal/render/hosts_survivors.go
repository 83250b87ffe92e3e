package render

import (
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// survivorsText names the processes of a host that SIGKILL has not ended.
func survivorsText(survivors []*musterv1.Survivor) string {
	var named []string
	for _, survivor := range survivors {
		text := "process " + strings.Trim(fmt.Sprint(survivor.GetPids()), "[]") // [7 8] becomes 7 8.
		if survivor.GetWorld() != "" {
			text += fmt.Sprintf(" of %s[%d]", OneLine(survivor.GetWorld()), survivor.GetRank())
		}
		named = append(named, text)
	}
	return "SIGKILL has not ended " + strings.Join(named, ", ")
}
