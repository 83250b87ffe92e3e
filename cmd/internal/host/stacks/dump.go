package stacks

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

const (
	// Limits of the description of one process.
	maxDumpFiles, maxDumpPath, maxDumpStack = 48, 256, 12 << 10
	// clockTick is the unit of times in /proc.
	clockTick = 10 * time.Millisecond
)

var dumpStates = map[byte]string{'R': "running", 'S': "sleeping", 'D': "waiting for a device", 'T': "stopped by a signal", 't': "held by a debugger"}

// Dump adds as many processes to a dump as fit into an answer.
func (s Reader) Dump(ctx context.Context, pids []int, dump *musterv1.RankDump) {
	threads := threadsOf(pids)
	for i, t := range threads {
		p := t.dump(ctx, s)
		if i > 0 && proto.Size(dump)+proto.Size(p) > bounds.MaxExcerpt {
			dump.Processes[i-1].Stack += fmt.Sprintf("\n(%d more processes are omitted)", len(threads)-i)
			break
		}
		dump.Processes = append(dump.Processes, p)
	}
}

// dump describes the process of a thread.
func (t thread) dump(ctx context.Context, s Reader) *musterv1.RankDump_Process {
	clean := func(text string, most int) string {
		text = rankenv.Redact(text, s.Exec)
		return strings.ToValidUTF8(text[:min(len(text), most)], "?")
	}
	p := &musterv1.RankDump_Process{
		Pid: uint32(t.pid), Command: strings.ToValidUTF8(t.file("comm"), "?"), State: cmp.Or(dumpStates[t.state], "ended"),
		CpuNs: int64(processorTime(t.pid)),
	}
	kernel, noKernel := t.kernelStack()
	if _, known := rankenv.SecretLines(s.Exec); !known {
		p.Stack = kernel + "\n(files and Python stacks are withheld: the agent was restarted, so it cannot remove secret values)"
		return p
	}
	if python, noPython := t.pythonStack(ctx, s); noPython == nil {
		p.Stack = clean(python, maxDumpStack)
	} else {
		p.Stack = fmt.Sprintf("%s\n(no Python stack: %v)", kernel, noPython)
		if noKernel != nil {
			p.Stack += fmt.Sprintf("\n(no kernel stack: %v)", noKernel)
		}
		p.Stack = strings.TrimPrefix(p.Stack, "\n")
	}
	dir, err := os.Open(t.path("fd"))
	if err != nil {
		return p
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(maxDumpFiles + 1)
	for i, name := range names {
		if i == maxDumpFiles {
			p.Files = append(p.Files, "…")
		} else if target, err := os.Readlink(filepath.Join(dir.Name(), name)); err == nil {
			p.Files = append(p.Files, clean(target, maxDumpPath))
		}
	}
	return p
}

// processorTime returns the time that all threads of a process have used.
func processorTime(pid int) time.Duration {
	const utime, stime = 11, 12 // fields after the name
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= stime {
		return 0
	}
	user, _ := strconv.ParseInt(fields[utime], 10, 64)
	kernel, _ := strconv.ParseInt(fields[stime], 10, 64)
	return time.Duration(user+kernel) * clockTick
}
