package fsm

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the rules for the way in which hosts start the program of a world. Its sections are
// independent of each other. Each is listed with the script in testdata that shows it:
//
//	the master     the address and port at which the ranks meet        hosts_master.txt
//	MPI            how ranks find each other with --mpi and --mpirun   hosts_mpi.txt
//	the script     a file that is stored with the world                hosts_script.txt
//	the log file   a file that also gets the output of a rank          hosts_log_file.txt
//	               and another one for its standard error              hosts_error_file.txt
//	ulimits        the umask and the limits of the submitter           hosts_ulimits.txt
//
// An agent declares a feature for each option that it supports. A world only gets hosts with the
// features of its options, except that a world with ulimits also gets other hosts.
//
// A log file that cannot be written, or a limit that cannot be set, does not fail a rank. The world
// gets a note instead. The first affected rank of an attempt writes that note, which outlasts the
// world.

// The master is the host of rank 0, or rank 0 itself if it has joined without a host. The processes
// of a world meet at its address. Unless the spec names a port, that host chooses one.

// setMaster stores where the processes of w meet. A nil master means that this is not known yet.
func (s *State) setMaster(w *world, master *record, port uint32) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.MasterAddress = ""
		rec.MasterHost = 0
		rec.MasterPort = port
		if master != nil {
			rec.MasterAddress = masterAddress(master)
			rec.MasterHost = master.incarnation
		}
	})
}

// masterAddress returns the address of a host without its scheme, as processes expect it. For a
// host without an address, and for a process that joined by itself, it returns the machine's name.
func masterAddress(master *record) string {
	_, withoutScheme, hasScheme := strings.Cut(master.address(), ":")
	if hasScheme && withoutScheme != "" && master.role() == musterv1.Role_ROLE_HOST {
		return withoutScheme
	}
	if master.machine() != "" {
		return master.machine()
	}
	return "localhost"
}

// masterOf returns the member that is the master of w at present; nil if there is none.
func (s *State) masterOf(w *world) *record {
	if h := s.hostOf(w, 0); h != nil {
		return s.hostRecord(h)
	}
	if _, rec := s.lookup(id.Worker(w.rec.World, 0)); !rec.isHosted() {
		return rec
	}
	return nil
}

// setMasterPort stores the port that h has chosen, and orders the other hosts to start their ranks.
// It ignores the port unless h has place 0, and the report names a present order of that place.
func (s *State) setMasterPort(h *host, port *musterv1.MasterPort) {
	w := s.worlds[port.GetWorld()]
	if w == nil || port.GetPort() == 0 || port.Port > math.MaxUint16 {
		return
	}
	awaitsPort := w.rec.MasterAddress != "" && w.rec.MasterPort == 0
	if !awaitsPort || s.hostOf(w, 0) != h {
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

// masterMoved reports whether the stored master of w has gone or was replaced, so that the
// processes cannot meet there. It returns false if the world outlives its master.
func (s *State) masterMoved(w *world) bool {
	master := s.masterOf(w)
	isStoredMaster := master != nil && master.incarnation == w.rec.MasterHost
	return w.rec.MasterHost != 0 && !isStoredMaster && !s.outlivesMaster(w)
}

// masterIsGoneForGood reports whether w has no master and will get none, because the ranks of place
// 0 have ended. hosts_master_gone.txt shows that.
func (s *State) masterIsGoneForGood(w *world) bool {
	return s.follows(goneMastersKeepAddress) && s.masterOf(w) == nil && !s.wantsHost(w, 0)
}

// masterChoosesNoPort reports whether the host of rank 0 has no rank left for which it could choose
// a port. That matters if it gets a new agent, as in hosts_master_replaced.txt.
func (s *State) masterChoosesNoPort(w *world) bool {
	return s.follows(replacedMastersKeepPort) && s.firstPlaceHasCompleted(w)
}

// outlivesMaster reports whether the independent ranks of w go on without the host of rank 0. They
// do if that host has gone after all its ranks had completed. Those ranks need not run again when
// another rank fails.
func (s *State) outlivesMaster(w *world) bool {
	if !s.areIndependent(w.rec) || s.hostOf(w, 0) != nil || w.rec.MasterPort == 0 {
		return false
	}
	return s.firstPlaceHasCompleted(w)
}

// firstPlaceHasCompleted reports whether a host has run all ranks of place 0 to their completion.
func (s *State) firstPlaceHasCompleted(w *world) bool {
	from, to := RanksOf(w.rec, 0)
	for rank := from; rank < to; rank++ {
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		if !rec.isHosted() || rec.health != musterv1.Health_HEALTH_COMPLETED {
			return false
		}
	}
	return true
}

// With Exec.mpi, the ranks find each other through PMI. Its keys and barriers live in the memory of
// the leader. The state only reports which runs belong to an attempt (view_exec.go).

// featurePMI means that an agent supports Exec.Mpi.
const featurePMI = "pmi"

// checkMPIUpdate refuses to update the program of w to one with PMI, if the restart policy or a
// host of w does not support that.
func (s *State) checkMPIUpdate(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if !exec.GetMpi() {
		return nil
	}
	if out := checkMPI(exec, w.rec.Spec.GetRestart()); out != nil {
		return out
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featurePMI) {
			return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "exec.mpi",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first",
				w.rec.World, h.name, featurePMI)
		}
	}
	return nil
}

// With Exec.mpirun, only rank 0 runs the program. The other ranks are placeholders, which refusals
// call "held ranks". The first rank of each other place starts the daemons that rank 0 launches
// there. No placeholder ends by itself.

const (
	// featureMpirun means that an agent supports Exec.Mpirun and ExecSpawn.Launch.
	featureMpirun = "mpirun"
	// featureJAX means that an agent supports Exec.Jax.
	featureJAX = "jax"
	// featureNoTorchrun means that an agent supports Exec.NoTorchrun.
	featureNoTorchrun = "no-torchrun"
)

// checkStartupUpdate refuses an update that adds an option for which the hosts were not chosen. An
// update that omits these options keeps them, so it must not contradict them either.
func checkStartupUpdate(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	have := w.rec.Spec.GetExec()
	addsMpirun := exec.Mpirun && !have.Mpirun
	addsJAX := exec.Jax && !have.Jax
	if addsMpirun || addsJAX {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"world %s cannot get --mpirun or --jax by an update: create another world for that", w.rec.World)
	}
	if exec.NoTorchrun && !have.NoTorchrun {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"job %s cannot get --no-torchrun by an update: submit another job for that", w.rec.World)
	}
	if exec.Steps && !have.Steps {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"job %s cannot get steps by an update: submit another job for that", w.rec.World)
	}
	if have.Steps {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"job %s runs a batch script, which no update changes: cancel it, and submit the new script", w.rec.World)
	}
	if exec.Script != "" && exec.Script != have.Script {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.script",
			"job %s cannot get a stored script by an update: submit another job for that", w.rec.World)
	}
	// Of the settings that exclude mpirun, an update can change only ReadyJoin. So a spec with these
	// two fields suffices for the check.
	// Omits 18 fields.
	return checkMpirun(&musterv1.WorldSpec{Exec: &musterv1.Exec{Mpirun: have.Mpirun, ReadyJoin: exec.ReadyJoin}})
}

// hasPlaceholders reports whether only rank 0 runs a program. Exec.steps has placeholders too, but
// those meet at the master's address, and need no launch.
func hasPlaceholders(exec *musterv1.Exec) bool { return exec.GetMpirun() || exec.GetSteps() }

// finishPlaceholders stops the placeholders of w once rank 0 has completed. The world then ends as
// Completed.
func (s *State) finishPlaceholders(w *world) {
	if !hasPlaceholders(w.rec.Spec.GetExec()) || w.rec.Stop != 0 {
		return
	}
	if w.completed == 0 || w.isComplete() {
		return
	}
	_, rec := s.lookup(id.Worker(w.rec.World, 0))
	if rec == nil || rec.health != musterv1.Health_HEALTH_COMPLETED {
		return
	}
	const reason = "the program of rank 0 completed"
	end := &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: reason}
	s.stopRanks(endAll([]*world{w}, end), reason)
}

// permitLaunch allows only the program of a world to launch a daemon in it. An operator could use a
// launch to get around --no-exec, and to run a command without an event.
func (s *State) permitLaunch(r Rights, world string) *musterv1.Refusal {
	if r.isKind(musterv1.Caller_KIND_UNSPECIFIED) { // An open cluster cannot distinguish its callers.
		return nil
	}
	if s.runsMpirun(r) && r.World == world {
		return nil
	}
	if refusal := s.permitRead(r, world); refusal != nil {
		return refusal
	}
	return notAllowed(
		"cannot launch a daemon in world %s: only its rank 0 may, and only with --mpirun; use 'muster exec'", world)
}

// runsMpirun reports whether the caller is rank 0 of a world with mpirun.
func (s *State) runsMpirun(r Rights) bool {
	isRankZero := r.isKind(musterv1.Caller_KIND_PASS) && r.caller.Rank == 0
	return isRankZero && s.worlds[r.World].rec.Spec.GetExec().GetMpirun()
}

// Exec.script names the word of the command that stands for the script in the world's environment.

// scriptAfterUpdate returns Exec.Script for the program exec, which replaces have by the request q.
// The script stays while the program is the same, and the command has its word. In the command of
// another program that word means a file of the host, unless the request names the script again.
func scriptAfterUpdate(have, exec *musterv1.Exec, q *musterv1.RestartRequest) string {
	isInCommand := exec.Program == have.Script || slices.Contains(exec.Args, have.Script)
	keepsProgram := exec.Program == have.Program && !slices.Contains(q.ResetFields, "script")
	isWanted := keepsProgram || q.Exec.Script != ""
	if isInCommand && isWanted {
		return have.Script
	}
	return ""
}

// WorldSpec.log_file is a pattern, from which the state derives a path for each rank. So is
// error_file, which takes the standard error away from the log file.

const (
	// featureLogFile means that an agent supports SpawnOrder.LogFile.
	featureLogFile = "log-file"
	// MaxLogFileError limits the reason why a log file cannot be written, in bytes.
	MaxLogFileError = 128
	// stderrPrefix begins that reason if it concerns the error file.
	stderrPrefix = "standard error: "
)

func hasOutputFile(spec *musterv1.WorldSpec) bool {
	return spec.GetLogFile() != "" || spec.GetErrorFile() != ""
}

// outputFilesOf returns the paths of a rank's log file and error file; empty for one that it lacks.
// If both are the same file, that is its log file.
func (s *State) outputFilesOf(w *world, rank uint32) (logFile, errorFile string) {
	logFile = s.outputPath(w, rank, w.rec.Spec.GetLogFile())
	errorFile = s.outputPath(w, rank, w.rec.Spec.GetErrorFile())
	if path.Clean(errorFile) == path.Clean(logFile) {
		return logFile, ""
	}
	return logFile, errorFile
}

// outputPath returns the path that a pattern means for a rank; empty if the pattern is.
//
// NFS loses lines if two machines append to one file. A request cannot foresee that its role is
// scaled, or that its ranks are divided among hosts. So in both cases the path gets a suffix.
func (s *State) outputPath(w *world, rank uint32, pattern string) string {
	if pattern == "" {
		return ""
	}
	replica := w.rec.Replica // It is nil for a world without a job.
	j := s.job(replica.GetJob())
	isOnlyReplica := j != nil && len(j.rec.Spec.Roles) == 1 && replica.Replicas == 1
	name := w.rec.World
	if replica.GetIsTask() || isOnlyReplica {
		name = replica.Job
	}
	file := strings.NewReplacer(
		"%%", "%",
		"%x", name,
		"%j", fmt.Sprint(cmp.Or(replica.GetGeneration(), w.rec.Generation)),
		"%r", fmt.Sprint(rank),
		"%a", fmt.Sprint(replica.GetNumber()),
	).Replace(pattern)

	isFurtherReplica := replica.GetNumber() > 0 && !replica.IsTask
	if isFurtherReplica && !LogFileUses(pattern, "%x") && !LogFileUses(pattern, "%a") {
		file += "." + name
	}
	if h := s.hostOf(w, rank); sharesFile(w.rec.Spec, pattern) && h != nil && h != s.hostOf(w, 0) {
		file += "." + strings.ReplaceAll(h.name, "/", "_")
	}
	return file
}

// LogFileUses reports whether the pattern of a log file has a placeholder, such as "%r".
func LogFileUses(pattern, placeholder string) bool {
	return strings.Contains(strings.ReplaceAll(pattern, "%%", ""), placeholder)
}

// SharesLogFile reports whether several ranks of a world may have the same log file.
func SharesLogFile(spec *musterv1.WorldSpec) bool { return sharesFile(spec, spec.GetLogFile()) }

// sharesFile reports whether a pattern may mean the same file for several ranks of a world.
func sharesFile(spec *musterv1.WorldSpec, pattern string) bool {
	return pattern != "" && MaxSize(spec) > 1 && !LogFileUses(pattern, "%r")
}

// noteLogFile stores why a rank could not write its log file or its error file. The first such rank
// stands for its attempt, and for its job. The note outlasts the world, since users often miss the
// file only then.
func (s *State) noteLogFile(w *world, rec *record, why string) {
	hasLogFile := s.follows(ranksWriteLogFiles) && hasOutputFile(w.rec.Spec)
	isBatchJob := w.rec.Spec.GetExec().GetSteps() && s.follows(batchOutputErrorsAreNoted)
	if why == "" || !(hasLogFile || isBatchJob) {
		return
	}
	if hasLogFileNote(w.rec) {
		return
	}
	kind := "log file"
	file, errorFile := s.outputFilesOf(w, rec.rank)
	if rest, isOfStderr := cutStderrPrefix(why); isOfStderr && errorFile != "" {
		kind, file, why = "error file", errorFile, rest
	}
	if w.isPrivate() {
		file = privateText
	}
	if !hasLogFile { // Only the nodes of a batch job know the names of its files.
		kind, file = "file of", "--output or --error"
	}
	text := fmt.Sprintf("rank %d on %s could not write its %s %s: %s; `muster logs` has the output",
		rec.rank, rec.machine(), kind, clipTo(file, maxText/2), clipTo(w.quoteReason(why), MaxLogFileError))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.LogFileNote = clip(fmt.Sprintf("in attempt %d, %s", rec.Attempt, text))
		if s.follows(factsHaveCodes) {
			rec.LogFileNoteAttempt = new(rec.Attempt)
		}
	})
	if r, _ := s.roleOf(w.rec); r != nil && r.job.rec.LogFileNote == "" {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.LogFileNote = clip(w.rec.World + ": " + text) })
	}
}

// Clients send the umask and the limits of a submitter without being asked. So Ulimits never keep a
// world from a host, and never make a repeated request differ.

// featureUlimits means that an agent supports SpawnOrder.Ulimits.
const featureUlimits = "ulimits"

// withUlimitsOf returns the spec of a repeated request with the Ulimits of the stored spec.
func (s *State) withUlimitsOf(stored, spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if !s.follows(ranksGetUlimits) || proto.Equal(stored.Ulimits, spec.Ulimits) {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Ulimits = stored.Ulimits
	return spec
}

// noteUlimits stores that a rank has started without all Ulimits of its world. capped has the
// limits that its host has lowered. The first such rank stands for its attempt. The note outlasts
// the world, since a small limit often ends a program.
func (s *State) noteUlimits(w *world, rec *record, capped *musterv1.Ulimits) {
	if !s.follows(ranksGetUlimits) || w.rec.Spec.GetUlimits() == nil {
		return
	}
	place, _ := w.places.Get(placeOf(w.rec, rec.rank))
	h := s.hostAt(place.GetHost())
	if h == nil || h.isReserved() { // A reserved host is meant to ignore Ulimits.
		return
	}
	cappedText := PrintUlimits(capped)
	var text string
	switch {
	case h.lacks(featureUlimits):
		text = "ignored the submitter's umask and limits: upgrade its agent"
	case cappedText != "":
		text = "capped the submitter's limits at its hard ones (" + cappedText +
			"): raise those of its agent if the program needs more"
	default:
		return
	}
	attemptPrefix := fmt.Sprintf("in attempt %d, host ", w.rec.Attempt)
	if strings.HasPrefix(w.rec.UlimitsNote, attemptPrefix) { // This attempt has its note.
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.UlimitsNote = clip(attemptPrefix + h.name + " " + text) })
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
		if limit == nil {
			return
		}
		if *limit > math.MaxInt64 {
			parts = append(parts, name+" unlimited")
		} else {
			parts = append(parts, name+" "+format(int64(*limit)))
		}
	}
	add("stack", u.StackBytes, PrintMemory)
	add("open files", u.OpenFiles, func(n int64) string { return strconv.FormatInt(n, 10) })
	add("core files", u.CoreBytes, PrintMemory)
	add("locked memory", u.LockedBytes, PrintMemory)
	return strings.Join(parts, ", ")
}
