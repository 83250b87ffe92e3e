package fsm

import (
	"cmp"
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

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
