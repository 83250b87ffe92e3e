package stacks

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// Limits of the description of one process.
const maxDumpFiles, maxDumpPath, maxDumpStack = 48, 256, 12 << 10

var dumpStates = map[byte]string{
	'R': "running", 'S': "sleeping", 'D': "waiting for a device", 'T': "stopped by a signal", 't': "held by a debugger",
}

// Dump describes the processes pids in dump, until dump would exceed bounds.MaxExcerpt bytes.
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

// dump returns the state, stack and open files of the thread's process, without secret values.
func (t thread) dump(ctx context.Context, s Reader) *musterv1.RankDump_Process {
	clean := func(text string, maxBytes int) string {
		text = rankenv.Redact(text, s.Exec)
		return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "?")
	}
	const withChildren = false
	p := &musterv1.RankDump_Process{
		Pid:     uint32(t.pid),
		Command: strings.ToValidUTF8(s.redactName(t.command()), "?"),
		State:   cmp.Or(dumpStates[t.state], "ended"),
		CpuNs:   int64(proc.ProcessorTime(t.pid, withChildren)),
	}
	kernel, kernelErr := t.kernelStack()
	if _, known := rankenv.SecretLines(s.Exec); !known {
		p.Stack = kernel + "\n(files and Python stacks are withheld: the agent was restarted, so it cannot remove secret values)"
		return p
	}
	if python, pythonErr := t.pythonStack(ctx, s); pythonErr == nil {
		p.Stack = clean(python, maxDumpStack)
	} else {
		p.Stack = fmt.Sprintf("%s\n(no Python stack: %v)", kernel, pythonErr)
		if kernelErr != nil {
			p.Stack += fmt.Sprintf("\n(no kernel stack: %v)", kernelErr)
		}
		p.Stack = strings.TrimPrefix(p.Stack, "\n")
	}
	files, _ := readWithTimeout(t, "fd", linksIn)
	for _, file := range files {
		p.Files = append(p.Files, clean(file, maxDumpPath))
	}
	return p
}

// redactName removes secret values from the name of a process, which the program can choose. The
// kernel cuts a long name, so that may end with the beginning of a secret.
func (s Reader) redactName(name string) string {
	const cutAt, shortestPart = 15, 4
	secrets, known := rankenv.SecretLines(s.Exec)
	if !known {
		return keeper.Redacted
	}
	mayBeCut := len(name) >= cutAt
	name = rankenv.Redact(name, s.Exec)
	for start := 0; mayBeCut && start+shortestPart <= len(name); start++ {
		for _, secret := range secrets {
			if strings.HasPrefix(secret, name[start:]) {
				return name[:start] + keeper.Redacted
			}
		}
	}
	return name
}

// linksIn returns the targets of up to maxDumpFiles links in a directory, and "…" if it has more.
func linksIn(path string) (targets []string, err error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(maxDumpFiles + 1)
	for i, name := range names {
		if i == maxDumpFiles {
			targets = append(targets, "…")
		} else if target, err := os.Readlink(filepath.Join(path, name)); err == nil {
			targets = append(targets, target)
		}
	}
	return targets, nil
}
