package fsm

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The processes of a world meet at an address of the host of rank 0, and at a port that it chooses.

// setMaster stores where the processes of w meet: at the address of a host or, for nil, nowhere
// yet.
func (s *State) setMaster(w *world, host *record, port uint32) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.MasterAddress, rec.MasterPort, rec.MasterHost = "", port, 0
		if host != nil {
			rec.MasterAddress, rec.MasterHost = masterAddress(host), host.incarnation
		}
	})
}

// setMasterPort stores a port that a host has chosen, if it has place 0 of the world and runs it
// under that order.
func (s *State) setMasterPort(h *host, port *musterv1.MasterPort) {
	w := s.worlds[port.GetWorld()]
	if w == nil || port.GetPort() == 0 || port.Port > 65535 || w.rec.MasterPort != 0 || w.rec.MasterAddress == "" || s.hostOf(w, 0) != h {
		return
	}
	from, to := RanksOf(w.rec, 0)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() && rec.order == port.Order {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.MasterPort = port.Port })
			s.scheduleSpawns(w)
			return
		}
	}
}

// masterMoved reports whether the host of rank 0 is another one than the one at which the processes
// meet.
func (s *State) masterMoved(w *world) bool {
	host := s.masterOf(w)
	return w.rec.MasterHost != 0 && (host == nil || host.incarnation != w.rec.MasterHost) && !s.outlivesMaster(w)
}

// outlivesMaster reports whether the independent ranks of w go on without the host of rank 0, which
// has gone after all its ranks had completed. Those need not run again when another one fails.
func (s *State) outlivesMaster(w *world) bool {
	if !s.areIndependent(w.rec) || s.hostOf(w, 0) != nil || w.rec.MasterPort == 0 {
		return false
	}
	for rank, to := RanksOf(w.rec, 0); rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); !rec.isHosted() || rec.health != musterv1.Health_HEALTH_COMPLETED {
			return false
		}
	}
	return true
}

// masterOf returns the host of rank 0, or rank 0 itself if it has joined without one; nil if there
// is neither.
func (s *State) masterOf(w *world) *record {
	if h := s.hostOf(w, 0); h != nil {
		return s.hostRecord(h)
	}
	if _, rec := s.lookup(id.Worker(w.rec.World, 0)); !rec.isHosted() {
		return rec
	}
	return nil
}

// masterAddress returns a host's address without its scheme, as processes expect it. Of a process
// that joined by itself it returns the machine.
func masterAddress(host *record) string {
	if _, rest, found := strings.Cut(host.address(), ":"); found && rest != "" && host.role() == musterv1.Role_ROLE_HOST {
		return rest
	}
	if host.machine() != "" {
		return host.machine()
	}
	return "localhost"
}

// The keys and barriers of MPI programs live in the memory of the leader. The state only reports
// which runs belong to an attempt.

const featurePMI = "pmi" // it knows Exec.Mpi

// checkMPIUpdate refuses an update to PMI that the policy or a host of w cannot follow.
func (s *State) checkMPIUpdate(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if out := checkMPI(exec, w.rec.Spec.GetRestart()); out != nil || !exec.GetMpi() {
		return out
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featurePMI) {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.mpi",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first", w.rec.World, h.name, featurePMI)
		}
	}
	return nil
}

// With Exec.mpirun only rank 0 runs the program. The first rank of each other place starts the
// daemons that rank 0 launches there, and no held rank ends by itself.

const (
	featureMpirun = "mpirun" // it knows Exec.Mpirun and ExecSpawn.Launch
	featureJAX    = "jax"    // it knows Exec.Jax
)

// checkKeptStartup refuses an update that adds mpirun or jax, for which the hosts were not chosen,
// or that contradicts them. An update that lacks them keeps them.
func checkKeptStartup(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	have := w.rec.Spec.GetExec()
	if exec.Mpirun && !have.Mpirun || exec.Jax && !have.Jax {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"world %s cannot get --mpirun or --jax by an update: create another world for that", w.rec.World)
	}
	return checkMpirun(&musterv1.WorldSpec{Exec: &musterv1.Exec{Mpirun: have.Mpirun, ReadyJoin: exec.ReadyJoin}})
}

// finishMpirun stops the held ranks of w once its program has completed.
func (s *State) finishMpirun(w *world) {
	if !w.rec.Spec.GetExec().GetMpirun() || w.rec.Stop != 0 || w.completed == 0 || w.isComplete() {
		return
	}
	if _, rec := s.lookup(id.Worker(w.rec.World, 0)); rec != nil && rec.health == musterv1.Health_HEALTH_COMPLETED {
		const reason = "the program of rank 0 completed"
		s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: reason}), false, 0, reason)
	}
}

// runsMpirun reports whether the caller is rank 0 of a world with mpirun.
func (s *State) runsMpirun(r Rights) bool {
	return r.is(musterv1.Caller_KIND_PASS) && r.caller.Rank == 0 && s.worlds[r.World].rec.Spec.GetExec().GetMpirun()
}

// permitLaunch allows a launch only to the program itself. An operator could use it to get around
// --no-exec and the history. An open cluster cannot distinguish its callers.
func (s *State) permitLaunch(r Rights, world string) *musterv1.Refusal {
	if r.is(musterv1.Caller_KIND_UNSPECIFIED) || s.runsMpirun(r) && r.World == world {
		return nil
	}
	return cmp.Or(s.permitRead(r, world),
		notAllowed("cannot launch a daemon in world %s: only its rank 0 may, and only with --mpirun; use 'muster exec'", world))
}

const (
	featureLogFile = "log-file" // it knows SpawnOrder.LogFile
	// MaxLogFileError limits the reason why a log file cannot be written, in bytes.
	MaxLogFileError = 128
)

// LogFileUses reports whether the pattern of a log file has a placeholder, such as "%r".
func LogFileUses(pattern, placeholder string) bool {
	return strings.Contains(strings.ReplaceAll(pattern, "%%", ""), placeholder)
}

// SharesLogFile reports whether several ranks of a world may have the same log file.
func SharesLogFile(spec *musterv1.WorldSpec) bool {
	return spec.GetLogFile() != "" && MaxSize(spec) > 1 && !LogFileUses(spec.LogFile, "%r")
}

// logFileOf returns the path of a rank's log file; empty if it has none. NFS loses lines if two
// machines append to one file. A request cannot foresee that its ranks are divided or its role is
// scaled, so such ranks get a suffix.
func (s *State) logFileOf(w *world, rank uint32) string {
	pattern, replica, name := w.rec.Spec.GetLogFile(), w.rec.Replica, w.rec.World
	if pattern == "" {
		return ""
	}
	if j := s.job(replica.GetJob()); replica.GetIsTask() || j != nil && len(j.rec.Spec.Roles) == 1 && replica.Replicas == 1 {
		name = replica.Job
	}
	path := strings.NewReplacer("%%", "%", "%x", name, "%j", fmt.Sprint(cmp.Or(replica.GetGeneration(), w.rec.Generation)),
		"%r", fmt.Sprint(rank), "%a", fmt.Sprint(replica.GetNumber())).Replace(pattern)
	if replica.GetNumber() > 0 && !replica.IsTask && !LogFileUses(pattern, "%x") && !LogFileUses(pattern, "%a") {
		path += "." + name
	}
	if h := s.hostOf(w, rank); SharesLogFile(w.rec.Spec) && h != nil && h != s.hostOf(w, 0) {
		path += "." + strings.ReplaceAll(h.name, "/", "_")
	}
	return path
}

// noteLogFile stores why a rank could not write its log file. The first such rank stands for its
// attempt, and for its job. The note outlasts the world, since users often miss the file only then.
func (s *State) noteLogFile(w *world, rec *record, why string) {
	if why == "" || !s.follows(ranksWriteLogFiles) || w.rec.Spec.GetLogFile() == "" {
		return
	}
	if attempt := fmt.Sprintf("in attempt %d, ", w.rec.Attempt); !strings.HasPrefix(w.rec.LogFileNote, attempt) {
		path := clipTo(s.logFileOf(w, rec.rank), maxText/2)
		if w.isPrivate() {
			path = privateText
		}
		text := fmt.Sprintf("rank %d on %s could not write its log file %s: %s; `muster logs` has the output",
			rec.rank, rec.machine(), path, clipTo(w.quoteReason(why), MaxLogFileError))
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LogFileNote = clip(attempt + text) })
		if r, _ := s.roleOf(w.rec); r != nil && r.job.rec.LogFileNote == "" {
			s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.LogFileNote = clip(w.rec.World + ": " + text) })
		}
	}
}

// Clients send the umask and the limits of a submitter unasked. So these never keep a world from a
// host, and never make a repeated request differ.

const featureUlimits = "ulimits" // it knows SpawnOrder.Ulimits

// withUlimitsOf returns the spec of a repeated request with the Ulimits of the stored one.
func (s *State) withUlimitsOf(stored, spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if !s.follows(ranksGetUlimits) || proto.Equal(stored.Ulimits, spec.Ulimits) {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Ulimits = stored.Ulimits
	return spec
}

// noteUlimits stores that a rank has started without all Ulimits of its world. The first such rank
// stands for its attempt. The note outlasts the world, since a small limit often ends a program.
func (s *State) noteUlimits(w *world, rec *record, capped *musterv1.Ulimits) {
	if !s.follows(ranksGetUlimits) || w.rec.Spec.GetUlimits() == nil {
		return
	}
	place, _ := w.places.Get(placeOf(w.rec, rec.rank))
	h, text := s.hostAt(place.GetHost()), PrintUlimits(capped)
	switch {
	case h == nil || h.isReserved():
		return
	case h.lacks(featureUlimits):
		text = "ignored the submitter's umask and limits: upgrade its agent"
	case text != "":
		text = "capped the submitter's limits at its hard ones (" + text + "): raise those of its agent if the program needs more"
	default:
		return
	}
	if attempt := fmt.Sprintf("in attempt %d, host ", w.rec.Attempt); !strings.HasPrefix(w.rec.UlimitsNote, attempt) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.UlimitsNote = clip(attempt + h.name + " " + text) })
	}
}

// PrintUlimits lists the values that are present. u may be nil.
func PrintUlimits(u *musterv1.Ulimits) string {
	if u == nil {
		return ""
	}
	var parts []string
	if u.Umask != nil {
		parts = append(parts, fmt.Sprintf("umask %03o", *u.Umask))
	}
	add := func(name string, limit *uint64, format func(int64) string) {
		if limit != nil && *limit > math.MaxInt64 {
			parts = append(parts, name+" unlimited")
		} else if limit != nil {
			parts = append(parts, name+" "+format(int64(*limit)))
		}
	}
	add("stack", u.StackBytes, PrintMemory)
	add("open files", u.OpenFiles, func(n int64) string { return strconv.FormatInt(n, 10) })
	add("core files", u.CoreBytes, PrintMemory)
	add("locked memory", u.LockedBytes, PrintMemory)
	return strings.Join(parts, ", ")
}
