package collectives

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// These limit the data that goes to the leader. The limits of texts are in bytes.
const maxProblem, maxName, maxStack, maxGroups = 400, 100, 4 << 10, 64

// report is a message of the hook.
type report struct {
	state
	// Problem is why the recorder cannot be read. Such a report has nothing else.
	Problem string
	// Advanced means that a collective has completed since the last report.
	Advanced bool
	Marks    []mark
	// Timed means that NCCL measures the durations of its collectives.
	Timed bool

	// Answers is the request that the following fields answer.
	Answers    string
	Pace       *pace
	Groups     []group
	AwaitsPeer bool `json:"awaits_peer"`
	Stack      []frame
}

// state is the part of a report that holds until the next one.
type state struct {
	Rank *uint32
	Port string // MASTER_PORT
	// Active means that the process has a group, and has completed a collective.
	Active bool
	// Waiting means that a collective is pending before the process is Steady. Steady means that
	// collectives have kept completing for some seconds.
	Steady, Waiting bool
	UsesNCCL        bool `json:"nccl"`
	// NearsTimeout means that PyTorch will soon give up the operation in which the process waits.
	NearsTimeout bool `json:"nears_timeout"`
	// Reading means that the hook now reads the recorder's entries, which locks the interpreter.
	Reading bool
}

// pace describes the steps of a process.
type pace struct {
	// PerStep is the number of collectives in a step, and Group the widest group among them.
	PerStep uint16 `json:"per_step"`
	Group   string
	Timed   []mark // the marks from NCCL's own timing
	// PerShardedStep is the true number in a step of FSDP, whose PerStep is that of a block; else 0.
	PerShardedStep uint16 `json:"per_sharded_step"`
}

// group is a process group. musterv1.Participant_Group describes its fields.
type group struct {
	Name              string
	Entered           uint64
	Pending           *uint64
	Operation, Inputs string
	Members           []uint32
}

// frame is a stack frame. A stack begins with the innermost one.
type frame struct {
	File, Function string
	Line           int
	Library        bool
}

// A Redactor removes secret values from a text of the program. It may withhold the whole text.
type Redactor func(string) string

func (redact Redactor) text(text string, limit int) string { return printable(redact(text), limit) }

// printable replaces unprintable characters, including newlines, and cuts text to limit bytes.
func printable(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}

// describe copies the groups, stack and source position from r, an answer to askGroups, into p.
func (r *report) describe(p *musterv1.Participant, redact Redactor) {
	for _, g := range r.Groups[max(len(r.Groups)-maxGroups, 0):] {
		p.Groups = append(p.Groups, g.describe())
	}
	p.AwaitsPeer = r.AwaitsPeer || slices.ContainsFunc(r.Stack, frame.isTransfer)
	p.Stack = r.stack(redact)
	if p.Stack == "" {
		return
	}
	innermostOwn := slices.IndexFunc(r.Stack, func(f frame) bool { return !f.Library })
	f := r.Stack[max(innermostOwn, 0)] // the innermost frame, if all are in libraries
	p.Line = fmt.Sprintf("%s:%d", printable(filepath.Base(redact(f.File)), maxName), f.Line)
	p.Function = redact.text(f.Function, maxName)
}

// isTransfer reports whether a frame is in send or recv, which Gloo does not record.
func (f frame) isTransfer() bool {
	return filepath.Base(f.File) == "distributed_c10d.py" && (f.Function == "send" || f.Function == "recv")
}

func (g group) describe() *musterv1.Participant_Group {
	described := &musterv1.Participant_Group{Name: printable(g.Name, maxName), Entered: g.Entered}
	if g.Pending == nil {
		return described
	}
	described.Pending = &musterv1.Collective{
		Number: *g.Pending, Operation: printable(g.Operation, maxName), Inputs: printable(g.Inputs, maxName),
	}
	members := slices.DeleteFunc(g.Members, func(rank uint32) bool { return rank >= id.MaxProcs })
	slices.Sort(members)
	described.Members = id.AppendRuns(nil, slices.Compact(members))
	return described
}

// stack returns the frames as py-spy prints them.
func (r *report) stack(redact Redactor) string {
	var text strings.Builder
	for _, f := range r.Stack {
		line := redact.text(fmt.Sprintf("    %s (%s:%d)", f.Function, f.File, f.Line), 4*maxName)
		if line == "" || text.Len()+len(line) >= maxStack {
			break
		}
		text.WriteString(line + "\n")
	}
	return text.String()
}
