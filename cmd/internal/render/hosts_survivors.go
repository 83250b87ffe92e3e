package render

import (
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// survivorsText names the processes of a host that SIGKILL has not ended.
func survivorsText(all []*musterv1.Survivor) string {
	var named []string
	for _, one := range all {
		text := "process " + strings.Trim(fmt.Sprint(one.GetPids()), "[]")
		if one.GetWorld() != "" {
			text += fmt.Sprintf(" of %s[%d]", OneLine(one.GetWorld()), one.GetRank())
		}
		named = append(named, text)
	}
	return "SIGKILL has not ended " + strings.Join(named, ", ")
}
