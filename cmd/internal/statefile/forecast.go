package statefile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A job that the cluster has seen end stays ended. For the others, each host reports which runs it
// has. A run of the file that its host lacks counts as lost, and the policy of its world applies,
// but a restart waits for a release. A run that the file lacks is ended. The rules are in
// fsm/rules_log_restore_ends.go and fsm/rules_log_restore_holds.go.
//
// For example, a file has 4 running ranks, and rank 3 has restarted since. Then 3 runs are kept,
// the old run of rank 3 is lost, and its new run is stray. If the policy restarts all ranks, the
// restore ends 4 programs. If it restarts only failed ranks, the restore ends 1.

// Outcomes of a world after a restore.
const (
	OutcomeHeld       = "held"
	OutcomeStaysEnded = "stays ended"
	OutcomeFails      = "fails"
	OutcomeUnhealthy  = "unhealthy"
	OutcomeEnds       = "ends"
	OutcomeGone       = "gone"
	OutcomeUnknown    = "unknown"
)

// Forecast is what follows from a restore for jobs and their programs.
type Forecast struct {
	// Worlds are those that do not simply continue, by name and generation.
	Worlds        []Effect
	EndedPrograms uint32
	// Unknown has a sentence for each consequence that the cluster cannot list.
	Unknown  []string
	Warnings []Warning
}

// Effect is what a restore does to one world.
type Effect struct {
	World      string `json:"world"`
	Generation uint64 `json:"generation"`
	// Now and Saved are its status in the cluster and in the file; empty where it is absent.
	Now   string `json:"now"`
	Saved string `json:"saved"`
	// Outcome is one of the Outcome constants above.
	Outcome string `json:"outcome"`
	// EndedPrograms is the number of its programs that run now, and that hosts will end.
	EndedPrograms uint32 `json:"endedPrograms"`
	Detail        string `json:"detail"`
}

// run is the program of a rank. Its order is 0 while the rank waits.
type run struct {
	order        uint64
	state        musterv1.Assignment_State
	hasCompleted bool
}

func (r run) isRunning() bool {
	return r.state == musterv1.Assignment_STATE_ACCEPTED || r.state == musterv1.Assignment_STATE_STARTED
}

// isOpen reports whether a run has been ordered, and has not ended.
func (r run) isOpen() bool { return r.order != 0 && r.state != musterv1.Assignment_STATE_ENDED }

func (w *World) addProc(p *musterv1.ProcRecord) {
	if a := p.GetAssignment(); a != nil {
		w.runs = append(w.runs, run{a.Order, a.State, p.GetHealth() == musterv1.Health_HEALTH_COMPLETED})
	} else if p.GetHealth() == musterv1.Health_HEALTH_ALIVE {
		w.joined = append(w.joined, p.GetProc().GetRank())
	}
}

func (w *World) count(matches func(run) bool) (n uint32) {
	for _, r := range w.runs {
		if matches(r) {
			n++
		}
	}
	return n
}

// waits reports whether ranks of a job have not been ordered to start.
func (w *World) waits() bool {
	unordered := func(r run) bool { return r.order == 0 && r.state == musterv1.Assignment_STATE_ASSIGNED }
	return w.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING || w.count(unordered) > 0
}

// life identifies a world in two states. After a restore, generations may repeat.
type life struct {
	name                string
	generation, created uint64
}

func (w *World) life() life { return life{w.World, w.Generation, w.Created} }

func (s *Summary) lives() map[life]*World {
	all := map[life]*World{}
	for _, table := range []map[string]*World{s.Worlds, s.Ended} {
		for _, w := range table {
			all[w.life()] = w
		}
	}
	return all
}

// Predict returns what would happen if the saved state, file, replaced the cluster's state, live.
func Predict(live, file *Summary) Forecast {
	f := Forecast{Worlds: []Effect{}, Unknown: []string{}, Warnings: []Warning{}}
	f.Warnings = append(f.Warnings, file.needs.ManagerWarnings()...)
	f.Warnings = append(f.Warnings, file.needs.SecretWarnings(live.Core.Security)...)
	present, past := live.lives(), file.lives()
	add := func(w *World, e Effect) {
		if e.Outcome == "" {
			return
		}
		e.World, e.Generation = w.World, w.Generation
		e.Now = statusOf(present[w.life()])
		e.Saved = statusOf(past[w.life()])
		f.Worlds = append(f.Worlds, e)
		f.EndedPrograms += e.EndedPrograms
	}
	sameCluster := live.Header.ClusterId == file.Header.ClusterId
	for _, saved := range file.Worlds {
		if saved.Spec == nil {
			continue // it awaits its creation, so it is no job yet
		}
		var e Effect
		current := present[saved.life()]
		if status := live.endOf(saved, current, file); status != "" {
			e = Effect{Outcome: OutcomeStaysEnded, Detail: staysEnded(status)}
			if current != nil {
				e.EndedPrograms = current.count(run.isRunning)
			}
			add(saved, e)
			continue
		}
		if current != nil || sameCluster {
			e = effectOn(saved, cmp.Or(current, &World{}))
		} else {
			e = guess(saved)
		}
		mustStart := saved.End == nil && (saved.waits() || saved.Stop != 0 || e.Outcome == OutcomeHeld)
		if mustStart && !file.canDecrypt(saved, live.Core.Security) {
			e.Outcome, e.Detail = OutcomeFails, "it cannot start, since it is encrypted with another secret; submit it again"
		}
		add(saved, e)
	}
	for _, current := range live.Worlds {
		running := current.count(run.isRunning)
		if saved := past[current.life()]; saved == nil {
			add(current, Effect{Outcome: OutcomeGone, EndedPrograms: running, Detail: "it is not in the file; create it again if you need it"})
		} else if saved.Ended != 0 {
			detail := "it had already ended at the time of the backup, and will be shown as " + saved.Status()
			add(current, Effect{Outcome: OutcomeEnds, EndedPrograms: running, Detail: detail})
		}
	}
	for _, saved := range file.Jobs {
		if e := live.effectOnJob(saved, file); e.Outcome != "" {
			f.Worlds = append(f.Worlds, e)
		}
	}
	if live.Core.MachineVersion < fsm.RestoresHoldJobs {
		f.Warnings = append(f.Warnings, Warning{Kind: WarningRules, Text: "this cluster follows rules before version 8, so the jobs that are " +
			"listed as held or ended may run again; finish the upgrade first: see 'muster cluster upgrade-check'"})
	}
	slices.SortFunc(f.Worlds, func(a, b Effect) int {
		return cmp.Or(cmp.Compare(a.World, b.World), cmp.Compare(a.Generation, b.Generation))
	})
	if !sameCluster {
		f.Unknown = append(f.Unknown,
			"Programs that were started after the backup will be stopped when their hosts reconnect. They cannot be listed.",
			"A host that logged in after the backup will be rejected. Its programs keep running until it logs in again.")
	}
	return f
}

// canDecrypt reports whether a cluster can decrypt the environment and secret variables of w.
func (s *Summary) canDecrypt(w *World, cluster *musterv1.Security) bool {
	for _, v := range w.Spec.GetExec().GetSecrets() {
		if lacksSecret(cluster, v.Fingerprint) {
			return false
		}
	}
	return !lacksSecret(cluster, s.sealedWith[string(w.Spec.GetEnvironment().GetId())])
}

func statusOf(w *World) string {
	if w == nil {
		return ""
	}
	return w.Status()
}

// difference compares the runs of a world in the file with those that hosts have now.
type difference struct {
	kept  uint32 // run now, and are in the file
	stray uint32 // run now, and are not in the file
	lost  uint32 // run in the file, and no longer do
	// ordered counts runs that are gone, too, but that no host had accepted at the time of the save.
	ordered uint32
	left    uint32 // processes that had joined by themselves, and have ended or left
}

func compareRuns(saved, current *World) (d difference) {
	// The programs of a world that has begun to stop since the save were asked to end.
	stopsAllRanks := current.GetEnd() != nil || current.GetRestarting() == musterv1.RestartPolicy_RANKS_ALL
	ending := current.GetStop() != saved.Stop && stopsAllRanks
	open := map[uint64]run{}
	for _, r := range current.runs {
		if (r.isOpen() || r.hasCompleted) && !ending {
			open[r.order] = r
		}
	}
	for _, r := range saved.runs {
		switch present, found := open[r.order]; {
		case !r.isOpen():
		case present.isRunning():
			d.kept++
		case found: // It has completed, which the restore keeps, or it does not run yet.
		case r.isRunning():
			d.lost++
		default:
			d.ordered++
		}
	}
	slices.Sort(current.joined)
	for _, rank := range saved.joined {
		if _, found := slices.BinarySearch(current.joined, rank); !found {
			d.left++
		}
	}
	d.stray = current.count(run.isRunning) - d.kept
	return d
}

// effectOn returns the effect of a restore on the world saved, or the zero value if the world
// simply continues. current is the same world in the cluster, and empty if its record is gone.
func effectOn(saved, current *World) Effect {
	d := compareRuns(saved, current)
	hasEnded := current.WorldRecord == nil || current.Ended != 0
	since := "it has ended since the backup"
	if !hasEnded {
		since = "ranks have ended or started since the backup"
	}
	switch {
	case !hasEnded && d.stray+d.lost+d.ordered+d.left == 0 && !(saved.waits() && isKeptBack(saved, current)):
		return Effect{}
	case saved.End != nil:
		return Effect{Outcome: OutcomeEnds, EndedPrograms: d.stray + d.kept, Detail: endsAs(saved)}
	case saved.Stop != 0: // A stop without a final status is a restart.
		return Effect{
			Outcome: OutcomeHeld, EndedPrograms: d.stray,
			Detail: since + "; it was restarting at the time of the backup, and " + untilReleased,
		}
	case d.lost+d.ordered > 0 && d.kept == 0 && !hasEnded:
		return Effect{Outcome: OutcomeHeld, EndedPrograms: d.stray, Detail: since + "; it " + untilReleased}
	case d.lost+d.ordered > 0:
		e, endsAll := afterLoss(saved)
		e.EndedPrograms = d.stray
		if endsAll {
			e.EndedPrograms += d.kept
		}
		e.Detail = since + "; " + e.Detail
		if d.lost == 0 && e.Outcome != OutcomeHeld {
			e.Outcome = OutcomeUnknown
			e.Detail += ", or be held if its host has no record of the start"
		}
		return e
	case saved.waits():
		return Effect{
			Outcome: OutcomeHeld, EndedPrograms: d.stray,
			Detail: since + "; it was waiting at the time of the backup, and " + untilReleased,
		}
	}
	return Effect{Outcome: OutcomeUnhealthy, EndedPrograms: d.stray, Detail: since + "; " + lacksRanks(saved)}
}

// isKeptBack reports whether a world that waits in both states has run or was held in between.
func isKeptBack(saved, current *World) bool {
	hasNewHold := saved.Deferral.GetHold() == nil && current.Deferral.GetHold() != nil
	return hasNewHold || saved.AttemptNumber != current.AttemptNumber
}

const untilReleased = "is held until you release it"

func endsAs(saved *World) string {
	return "it was stopping at the time of the backup, and will be shown as " + fsm.StatusName(saved.End.GetStatus())
}

// afterLoss returns how a world's policy reacts to lost runs, and whether the surviving runs end.
func afterLoss(saved *World) (e Effect, endsAll bool) {
	spec := saved.GetSpec()
	stopsByDefault := spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_UNSPECIFIED && spec.GetExec() != nil
	stops := spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_STOP || stopsByDefault
	switch {
	case !stops:
		return Effect{Outcome: OutcomeUnhealthy, Detail: lacksRanks(saved)}, false
	case spec.GetRestart() == nil:
		return Effect{Outcome: OutcomeFails, Detail: "it will be shown as Failed"}, true
	case spec.Restart.Ranks == musterv1.RestartPolicy_RANKS_FAILED:
		return Effect{Outcome: OutcomeHeld, Detail: "the ranks that have ended are held until you release it"}, false
	}
	return Effect{Outcome: OutcomeHeld, Detail: "it " + untilReleased}, true
}

// lacksRanks describes a world whose missing ranks no policy starts again.
func lacksRanks(saved *World) string {
	condition := saved.GetCondition()
	hasStarted := condition.GetWasLive() || condition.GetDetail().GetCode() == musterv1.Detail_CODE_ALL_STARTED
	switch eviction := saved.GetTimeouts().GetEvictionNs(); {
	case !hasStarted:
		return "it will lack ranks, and fail at its start timeout"
	case eviction == fsm.Never:
		return "it will be shown as Unhealthy"
	default:
		return fmt.Sprintf("it will be shown as Unhealthy, and as Failed within %v after that", time.Duration(eviction))
	}
}

// guess returns the effect on a world of another cluster, which may still run.
func guess(saved *World) Effect {
	loss, _ := afterLoss(saved)
	switch {
	case saved.End != nil:
		return Effect{Outcome: OutcomeEnds, Detail: endsAs(saved)}
	case saved.Stop != 0 || saved.waits():
		if saved.Spec.GetExec() != nil {
			return Effect{Outcome: OutcomeHeld, Detail: "it may have run after the backup, and " + untilReleased}
		}
		loss.Detail = lacksRanks(saved)
	case len(saved.runs) == 0:
		loss.Detail = lacksRanks(saved)
	}
	return Effect{Outcome: OutcomeUnknown, Detail: "it continues if its processes still run; otherwise " + loss.Detail}
}
