package output

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	musterv1 "muster/proto/muster/v1"
)

// Two ranks have equal stacks if their processes are in the same functions, at the same lines. A
// stack is text from the kernel, or in the format of py-spy:
//
//	Process 4711: python3 train.py --rank 3
//	Python v3.12.1 (/usr/bin/python3.12)
//
//	Thread 4711 (idle): "MainThread"
//	    read_shard (data/dataset.py:51)
//
// Only the frames count, without their addresses and directories. The order of threads and of
// processes does not. A process that is stopped or waits for a device differs from one that runs or
// sleeps. Those two states alternate too quickly to mean anything.

// maxExamples bounds the groups whose example has processes.
const maxExamples = 128

var (
	address   = regexp.MustCompile(`0x[0-9a-fA-F]+`)
	directory = regexp.MustCompile(`\([^()]*/`)
	number    = regexp.MustCompile(`[0-9]+`)
)

// stackGroups keeps one dump for each group. The zero value is empty. Safe for concurrent use.
type stackGroups struct {
	mu     sync.Mutex
	groups map[[sha256.Size]byte]*musterv1.StackGroup
}

func (g *stackGroups) add(dump *musterv1.RankDump) {
	key := digestOf(dump)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.groups == nil {
		g.groups = map[[sha256.Size]byte]*musterv1.StackGroup{}
	}
	group := g.groups[key]
	if hasRoom := len(g.groups) < maxExamples || len(group.GetExample().GetProcesses()) > 0; !hasRoom {
		// Omits Processes: there is no room for another example.
		dump = &musterv1.RankDump{Rank: dump.Rank, Machine: dump.Machine, LastOutputUnixMs: dump.LastOutputUnixMs}
	}
	if group == nil {
		group = &musterv1.StackGroup{Example: dump}
		g.groups[key] = group
	}
	if dump.Rank < group.Example.Rank {
		group.Example = dump
	}
	group.Ranks = append(group.Ranks, dump.Rank)
}

// sorted returns the groups, the smallest first.
func (g *stackGroups) sorted() []*musterv1.StackGroup {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, group := range g.groups {
		slices.Sort(group.Ranks)
	}
	return slices.SortedFunc(maps.Values(g.groups), func(a, b *musterv1.StackGroup) int {
		return cmp.Or(cmp.Compare(len(a.Ranks), len(b.Ranks)), cmp.Compare(a.Ranks[0], b.Ranks[0]))
	})
}

// digestOf is the same for ranks with equal stacks.
func digestOf(dump *musterv1.RankDump) [sha256.Size]byte {
	var processes []string
	for _, p := range dump.Processes {
		state := p.GetState()
		if state == "running" {
			state = "sleeping"
		}
		command := number.ReplaceAllString(p.GetCommand(), "") // frameworks number their workers
		processes = append(processes, fmt.Sprintf("%q %q %q", command, state, framesByThread(p.GetStack())))
	}
	slices.Sort(processes)
	return sha256.Sum256([]byte(strings.Join(processes, "\n")))
}

// framesByThread returns the frames of each thread in a stack, sorted.
func framesByThread(stack string) (threads [][]string) {
	parts := strings.Split("\n"+stack, "\nThread ")
	if len(parts) > 1 {
		parts = parts[1:] // the first one describes the process
	}
	for _, part := range parts {
		_, body, _ := strings.Cut(part, "\n") // the first line describes the thread, or is empty
		var frames []string
		for line := range strings.Lines(body) {
			frame := strings.TrimSpace(line)
			if isRemark := strings.HasPrefix(line, "("); frame != "" && !isRemark {
				frames = append(frames, directory.ReplaceAllString(address.ReplaceAllString(frame, ""), "("))
			}
		}
		threads = append(threads, frames)
	}
	slices.SortFunc(threads, slices.Compare)
	return threads
}
