package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/statefile"
)

// Forecast describes what a restore would do to jobs. It writes nothing if none is affected.
func Forecast(t *Buffer, f statefile.Forecast) {
	var rows [][]string
	for _, w := range f.Worlds {
		rows = append(rows, []string{w.World, cmp.Or(w.Now, "-"), w.Outcome, fmt.Sprint(w.EndedPrograms), w.Detail})
	}
	if len(rows) > 0 {
		t.Line("\nAfter the restore:\n")
		t.Table("WORLD NOW OUTCOME PROGRAMS-ENDED DETAIL", rows)
	}
	if f.EndedPrograms > 0 {
		t.Line("\nThis ends %s.", Plural(f.EndedPrograms, "running program"))
	}
	if len(f.Unknown) > 0 {
		t.Line("\nThis cluster has no record of what happened after the backup.\n%s", strings.Join(f.Unknown, "\n"))
	}
}

// Summary describes a state file, and lists its worlds.
func Summary(t *Buffer, s *statefile.Summary) {
	access := "open"
	lastEvent := ""
	if s.Core.Security != nil {
		access = SecurityText(s.Core.Security)
	}
	if s.LastEventMs != 0 {
		lastEvent = UTCText(s.LastEventMs, time.DateTime+" UTC")
	}
	pairs := [][2]string{
		{"Cluster", s.Header.ClusterId},
		{"Number", fmt.Sprintf("%d (epoch %d)", s.Header.Number, s.Header.Epoch)},
		{"Last event", lastEvent},
		{"Format", fmt.Sprintf("%d, with rules of version %d", s.Header.Format, s.Core.MachineVersion)},
		{"Access", access},
		{"Identities", fmt.Sprint(len(s.Identities))},
		{"Worlds", fmt.Sprintf("%d, and %d ended", len(s.Worlds), len(s.Ended))},
		{"Hosts", fmt.Sprint(len(s.Hosts))},
		{"Procs", fmt.Sprint(s.Procs)},
		{"Teams", fmt.Sprintf("%d with limits", len(s.Teams))},
		{"Usage", Plural(s.UsageDays, "day")},
	}
	if len(s.Jobs) > 0 {
		pairs = append(pairs, [2]string{"Jobs", fmt.Sprintf("%d, with the ended ones", len(s.Jobs))})
	}
	if s.PastJobs > 0 {
		pairs = append(pairs, [2]string{"History", Plural(s.PastJobs, "earlier job")})
	}
	if s.Uploads > 0 {
		pairs = append(pairs, [2]string{"Uploads", fmt.Sprintf("%d, whose content is not in the file", s.Uploads)})
	}
	t.Pairs(pairs...)
	var rows [][]string
	for _, worlds := range []map[string]*statefile.World{s.Worlds, s.Ended} {
		for _, name := range slices.Sorted(maps.Keys(worlds)) {
			w := worlds[name]
			rows = append(rows, []string{
				w.World, fmt.Sprint(w.Generation), w.Status(), fmt.Sprint(w.Procs()), w.GetSpec().GetExec().GetProgram(),
			})
		}
	}
	if len(rows) > 0 {
		t.Line("")
		t.Table("WORLD GENERATION STATUS PROCS PROGRAM", rows)
	}
}

func Changes(t *Buffer, changes []statefile.Change) {
	if len(changes) == 0 {
		t.Line("No differences.")
		return
	}
	var rows [][]string
	for _, c := range changes {
		rows = append(rows, []string{c.Action, c.Kind, c.Name, c.Detail})
	}
	t.Table("CHANGE KIND NAME DETAIL", rows)
}
