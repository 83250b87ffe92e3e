package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// phaseSteps lead rank 0 of a world on host a to each phase.
var phaseSteps = [...]struct{ name, options, lines string }{
	{"heldBack", "image=train", "confirm host:a"},
	{"unanswered", "", "tick"},
	{"accepted", "", "confirm host:a"},
	{"started", "", "started W/0"},
}

const (
	phaseHost = " slots=1 features=exec,image"
	relabel   = "join host:a label=rack:y resumes" + phaseHost
)

// phaseRules is the table of rules_world_phases.go. Each row has what read returns in each phase.
var phaseRules = []struct {
	name, options, lines string
	read                 func(s *script, w *musterv1.WorldView) string
	want                 string
}{
	{"cordon", "", "cordon a", fateOfRank, "moves stays stays stays"},
	{"drain", "", "drain a all=yes", fateOfRank, "moves stays stops stops"},
	{"drain that waits", "", "drain a", fateOfRank, "moves stays stays stays"},
	{"drain with restarts", "restart=all", "drain a", fateOfRank, "moves stops stops stops"},
	{"lost host", "", "at 11s\nexpire host:a", fateOfRank, "moves moves lost lost"},
	{"host leaves", "", "leave host:a", fateOfRank, "moves moves ends ends"},
	{"another agent", "", "join host:a label=rack:x" + phaseHost, fateOfRank, "stays stays ends ends"},
	{"other label", "", relabel, fateOfRank, "moves stays stays stays"},
	{"other label, has the order", "", relabel + "\nhello host:a features=exec,image held=W/0:1", fateOfRank, "moves stays stays stays"},
	{"other label, lacks the order", "", relabel + "\nhello host:a features=exec,image", fateOfRank, "moves moves stays ends"},
	{"other label, restart", "", relabel + "\nrestart W 0", fateOfRank, "moves stops stops stops"},
	{"refusal", "", "exited W/0 code=127 failure=check unfit", fateOfRank, "moves moves moves ends"},
	{"stop", "", "stop W", fateOfRank, "stops ends stops stops"},
	{"restart", "", "restart W all", fateOfRank, "stops stops stops stops"},
	{"time limit", "time=1h", "at 5s\ntick", func(_ *script, w *musterv1.WorldView) string {
		return fmt.Sprint(w.TimeUsedNs / 1e9)
	}, "0 5 5 5"},
	{"peer", "shape=2", "tick", func(s *script, w *musterv1.WorldView) string {
		run := w.Procs[1].Assignment
		return fmt.Sprint(run.Order != 0 && run.ImageWait == 0)
	}, "false false false true"},
	{"signal", "", "tick", func(s *script, w *musterv1.WorldView) string {
		programs, _ := s.State.Programs(w.World, 0)
		return fmt.Sprint(programs[0].Started)
	}, "false false false true"},
	{"exec", "", "tick", func(s *script, w *musterv1.WorldView) string {
		return fmt.Sprint(s.State.ExecTarget(w.Generation, 0).Problem == "")
	}, "false false false true"},
}

func fateOfRank(s *script, w *musterv1.WorldView) string {
	switch {
	case w == nil:
		return "ends"
	case s.State.HostOf(w.Procs[0].Proc).GetRank() != 0:
		return "moves"
	case s.State.Record(fsm.AllRights(), w.World, 0).Stop != 0:
		return "stops"
	case w.Procs[0].Health == musterv1.Health_HEALTH_EXPIRED:
		return "lost"
	}
	return "stays"
}

func TestPhases(t *testing.T) {
	kinds := map[string]string{"w": "upsert w exec", "j-main-0": "submit j + main", "t-0": "submit t array=0 + main"}
	for _, rule := range phaseRules {
		for world, submit := range kinds {
			t.Run(rule.name+"/"+world, func(t *testing.T) {
				want := strings.Fields(rule.want)
				if rule.name == "stop" && world != "w" {
					want[1] = "stops" // A job may run that world again.
				}
				for i, phase := range phaseSteps {
					s := playFor(t, world, "term",
						"join host:a label=rack:x"+phaseHost, "join host:b label=rack:x"+phaseHost, "hello host:a features=exec,image",
						fmt.Sprintf("%s shape=1 per=1 port=7000 on=rack:x %s %s", submit, phase.options, rule.options),
						phase.lines, rule.lines)
					view, _ := s.State.View(&musterv1.ViewRequest{Worlds: []string{world}})
					living := append(view.GetWorlds(), nil)[0]
					require.Equal(t, want[i], rule.read(s, living), phase.name)
				}
			})
		}
	}
}

// playFor plays a script in which W stands for a world.
func playFor(t *testing.T, world string, lines ...string) *script {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual = true
	for line := range strings.Lines(strings.ReplaceAll(strings.Join(lines, "\n"), "W", world)) {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
		require.NoError(t, s.roundTrip(), line)
	}
	return s
}
