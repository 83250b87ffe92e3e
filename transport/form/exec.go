package form

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	maxExecStart    = 64 << 10
	maxExecFrame    = 16 << 10
	maxExecParallel = 128
	maxExecSegment  = 960 << 10
	maxExecKey      = 16
)

func execRequest(q *musterv1.ExecRequest) error {
	switch body := q.GetBody().(type) {
	case *musterv1.ExecRequest_Start:
		return cmp.Or(execStart(body.Start), execResume(body.Start))
	case *musterv1.ExecRequest_Segment:
		return execSegment(body.Segment)
	case *musterv1.ExecRequest_Input:
		if body.Input.GetBody() == nil {
			return Invalid("input", "has no field that this version recognizes")
		}
		return cmp.Or(maxBytes("input.stdin", len(body.Input.GetStdin()), maxExecFrame), windowSize("input.size", body.Input.GetSize()))
	case *musterv1.ExecRequest_CreditForRank:
		return nil
	}
	return Invalid("body", "has no field that this version recognizes")
}

func execStart(q *musterv1.ExecStart) error {
	command, terminal := q.GetCommand(), q.GetTerminal()
	switch {
	case q.GetSsh() && (len(command) > 0 || terminal != nil || q.GetAll() || q.GetLaunch() != ""):
		return Invalid("start.ssh", "cannot be combined with a command, a terminal, all ranks or a launch")
	case len(command) == 0 && terminal == nil && !q.GetSsh():
		return Invalid("start.command", "is empty: give a program, or a terminal for a shell")
	case len(command) > 0 && len(command[0]) == 0:
		return Invalid("start.command", "the name of the program is empty")
	case slices.ContainsFunc(command, func(arg []byte) bool { return bytes.IndexByte(arg, 0) >= 0 }):
		return Invalid("start.command", "contains a NUL byte, which cannot be passed to a program")
	case strings.ContainsRune(terminal.GetTerm(), 0):
		return Invalid("start.terminal.term", "contains a NUL byte, which cannot be passed to a program")
	case q.GetAll() && (terminal != nil || q.GetRank() != 0):
		return Invalid("start.all", "cannot be combined with a rank or a terminal")
	case q.GetLaunch() != "" && (q.GetAll() || terminal != nil):
		return Invalid("start.launch", "cannot be combined with all ranks or a terminal")
	case strings.ContainsRune(q.GetLaunch(), 0):
		return Invalid("start.launch", "contains a NUL byte, which cannot be passed to a program")
	}
	return cmp.Or(
		maxBytes("start", sizeAsGiven(q), maxExecStart), world("start.world", q.GetWorld()), rank("start.rank", q.GetRank()),
		atMost("start.parallel", q.GetParallel(), maxExecParallel), text("start.launch", q.GetLaunch(), maxName),
		text("start.terminal.term", terminal.GetTerm(), maxName), windowSize("start.terminal.size", terminal.GetSize()),
		maxBytes("start.lease", len(q.GetLease()), leaseBytes),
	)
}

// sizeAsGiven leaves out what a client adds by itself.
func sizeAsGiven(q *musterv1.ExecStart) int {
	// Omits 9 fields.
	return proto.Size(q) - proto.Size(&musterv1.ExecStart{Resumable: q.GetResumable(), Resume: q.GetResume()})
}

func execResume(q *musterv1.ExecStart) error {
	r := q.GetResume()
	switch {
	case r == nil:
		return nil
	case q.GetLaunch() != "" || r.GetGeneration() == 0:
		return Invalid("start.resume", "requires a generation, and cannot be combined with a launch")
	case !q.GetAll() && (r.GetMore() || len(r.GetOpen()) != 1 || r.GetOpen()[0].GetRank() != q.GetRank()):
		return Invalid("start.resume", "must have only the ticket of start.rank")
	}
	for i, t := range r.GetOpen() {
		if i >= maxExecParallel || t.GetRank() >= r.GetNextRank() || i > 0 && t.GetRank() <= r.GetOpen()[i-1].GetRank() {
			return Invalid("start.resume.open", "must have at most %d ranks, in ascending order and below next_rank", maxExecParallel)
		}
		if len(t.GetKey()) > maxExecKey || len(t.GetHost()) > maxText {
			return Invalid("start.resume.open", "has a ticket that was not issued by a leader")
		}
	}
	return nil
}

func execSegment(s *musterv1.ExecSegment) error {
	return maxBytes("segment.data", len(s.GetData()), maxExecSegment)
}

func serveExecRequest(q *musterv1.ServeExecRequest) error {
	switch body := q.GetBody().(type) {
	case *musterv1.ServeExecRequest_Claim:
		return cmp.Or(maxBytes("claim", proto.Size(body.Claim), maxExecFrame), world("claim.world", body.Claim.GetWorld()))
	case *musterv1.ServeExecRequest_Segment:
		return execSegment(body.Segment)
	}
	return Invalid("body", "has no field that this version recognizes")
}

func windowSize(field string, s *musterv1.WindowSize) error {
	return cmp.Or(atMost(field+".rows", s.GetRows(), math.MaxUint16), atMost(field+".columns", s.GetColumns(), math.MaxUint16))
}

func execReport(r *musterv1.ExecReport) error {
	output := r.GetOutput()
	if r.GetBody() == nil || output != nil && output.GetBody() == nil {
		return Invalid("exec", "has no field that this version recognizes")
	}
	exit := output.GetExit()
	return cmp.Or(
		maxBytes("exec.output", len(output.GetStdout())+len(output.GetStderr()), maxExecFrame),
		atMost("exec.output.exit.code", exit.GetCode(), maxCode), atMost("exec.output.exit.signal", exit.GetSignal(), maxSignal),
		maxBytes("exec.output.exit.failure", len(exit.GetFailure()), maxText),
	)
}
