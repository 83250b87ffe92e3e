package batchnode

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Each event ends with + if the node is then on duty. "lead" and "part" start tasks, with and
// without task 0, and "end" ends the latest of them.
func TestDuty_OnlyRunningProgramsOweProgress(t *testing.T) {
	for name, events := range map[string]string{
		"a head that waits for its nodes":  "poll script+",
		"a script that reports":            "script+ report+ lead+ end+",
		"a script after the training":      "script+ lead+ report+ end poll lead+ end report+",
		"a script that waits for a worker": "script+ report+ worker poll report+",
		"a silent helper on the head":      "script+ lead+ worker report+",
		"a worker":                         "part report+ end poll part end lead+ end",
		"a worker that never reports":      "lead poll end",
		"the tail of a task farm":          "lead lead report+ end+ end",
	} {
		dir := t.TempDir()
		d, err := newDuty(filepath.Join(dir, "duty"), filepath.Join(dir, "progress"))
		require.NoError(t, err)
		var ends []func()
		for i, word := range strings.Fields(events) {
			event, isOn := strings.CutSuffix(word, "+")
			switch event {
			case "script":
				d.noteScript(true)
			case "worker":
				d.noteReportOfWorker()
			case "lead", "part":
				ends = append(ends, d.notePart(event == "lead"))
			case "end":
				ends[len(ends)-1]()
				ends = ends[:len(ends)-1]
			case "report":
				require.NoError(t, os.WriteFile(d.progress, nil, 0o600))
				require.NoError(t, os.Chtimes(d.progress, time.Time{}, time.Unix(int64(i), 0)))
			}
			d.update(func() {})
			require.Equal(t, isOn, d.shift.IsOnDuty(), "%s: event %d", name, i)
			require.Equal(t, fmt.Sprint(d.shift), contentOf(d.file.Name()))
		}
		require.NoError(t, d.file.Close())
	}
}
