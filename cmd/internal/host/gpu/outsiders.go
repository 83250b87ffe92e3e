package gpu

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A free GPU is busy if something outside Muster uses it. The first row that applies decides:
//
//	the GPU                                                      is busy
//	drives a display, and half of its memory is free             no
//	has a listed process that is not ours, and no MPS server     yes
//	has other listed processes, or counts the page cache (GH200) no
//	has more than a tenth of its memory in use                   yes
//
// The last row finds the processes of other containers, and those that the driver no longer lists.

const (
	displayShare, unlistedShare = 2, 10
	mpsServer                   = "nvidia-cuda-mps-server"
	// idleMiB is less than any context of CUDA takes.
	idleMiB = 64
	// maxAncestors bounds the search for the agent among the ancestors of a process.
	maxAncestors = 32
	// maxProcessName bounds the name of an outsider, in bytes.
	maxProcessName = 40
)

// process is a process that holds memory of a GPU.
type process struct {
	uuid string
	pid  int
	name string

	isOwn bool // it belongs to a rank, or to the agent
}

// findOutsiders sets card.Outsider for each free GPU that something outside Muster uses, and clears
// it for the other GPUs. If the query fails, it changes nothing. tool is nil without nvidia-smi.
func (m *Monitor) findOutsiders(ctx context.Context, tool *smi) {
	began := time.Now()
	held := m.cfg.Held()
	isFree := func(device string) bool { return !slices.Contains(held, device) }
	var processes []process
	var memories map[string]memoryUse
	if tool != nil && slices.ContainsFunc(m.cfg.Devices, isFree) {
		var err error
		memories = tool.readMemory(ctx)
		processes, err = m.queryProcesses(ctx, tool)
		if err != nil {
			return
		}
	}
	held = append(held, m.cfg.Held()...) // A rank may have started during the query.
	m.mu.Lock()
	defer m.mu.Unlock()
	for device, c := range m.offered {
		outsider := ""
		if isFree(device) && c.given.Before(began) {
			outsider = outsiderOf(c, memories[c.UUID], processes)
		}
		if outsider != c.Outsider {
			c.Outsider = outsider
			m.changed.send()
		}
	}
}

// outsiderOf describes what keeps a free GPU busy, by the table at the top of this file.
func outsiderOf(c *card, memory memoryUse, processes []process) string {
	processes = slices.DeleteFunc(slices.Clone(processes), func(p process) bool { return p.uuid != c.UUID })
	if memory.hasDisplay && memory.usedMiB <= memory.totalMiB/displayShare {
		return ""
	}
	for _, p := range processes {
		if !p.isOwn && p.name != mpsServer {
			return fmt.Sprintf("%s (pid %d)", cmp.Or(p.name, "a process"), p.pid)
		}
	}
	countsPageCache := strings.HasPrefix(shortModel(c.Model), "GH") || strings.HasPrefix(shortModel(c.Model), "GB")
	if len(processes) > 0 || countsPageCache || memory.totalMiB <= 0 || memory.usedMiB <= memory.totalMiB/unlistedShare {
		return ""
	}
	return "an unlisted process"
}

// memoryUse is the state of a GPU's memory. The numbers may be Unknown.
type memoryUse struct {
	usedMiB, totalMiB int64
	hasDisplay        bool
}

// readMemory returns the memory of the GPUs by their UUIDs. After an error it has fewer or none.
func (s *smi) readMemory(ctx context.Context) map[string]memoryUse {
	out, _ := s.run(ctx, "--query-gpu=uuid,memory.used,memory.total,display_active")
	all := map[string]memoryUse{}
	for line := range strings.Lines(out) {
		if values := strings.Split(strings.TrimSpace(line), ", "); len(values) == 4 {
			all[values[0]] = memoryUse{usedMiB: number(values[1]), totalMiB: number(values[2]), hasDisplay: values[3] == "Enabled"}
		}
	}
	return all
}

// queryProcesses returns the processes that use a GPU. It gets the names of outsiders in a second
// query, since a name with a line break could fake a process on another GPU.
func (m *Monitor) queryProcesses(ctx context.Context, tool *smi) ([]process, error) {
	const query = "--query-compute-apps=gpu_uuid,pid"
	out, err := tool.run(ctx, query)
	found := parseProcesses(out)
	if len(found) == 0 {
		return nil, err
	}
	own := m.cfg.Processes()
	for i, p := range found {
		found[i].isOwn = slices.Contains(own, p.pid) || isDescendant(p.pid)
	}
	if !slices.ContainsFunc(found, func(p process) bool { return !p.isOwn }) {
		return found, err
	}
	out, _ = tool.run(ctx, query+",process_name,used_gpu_memory")
	names := map[int]string{}
	for _, p := range parseProcesses(out) {
		names[p.pid] = p.name
	}
	for i := range found {
		found[i].name = names[found[i].pid]
	}
	return found, nil
}

// isDescendant reports whether a process descends from the agent, such as the check of the host.
func isDescendant(pid int) bool {
	for depth := 0; pid > 1 && depth < maxAncestors; depth++ {
		status := readPairs(fmt.Sprintf("/proc/%d/status", pid))
		pid = int(number(status["PPid"]))
		if pid == os.Getpid() {
			return true
		}
	}
	return false
}

// parseProcesses reads lines with a UUID, a pid, and perhaps a name and a size. It sorts by pid.
func parseProcesses(out string) (all []process) {
	for line := range strings.Lines(out) {
		uuid, rest, _ := strings.Cut(line, ",")
		pid, rest, _ := strings.Cut(rest, ",")
		pid = strings.TrimSpace(pid)
		if cleanName(uuid) == "" || !isNumber(pid) {
			continue
		}
		if lastComma := strings.LastIndexByte(rest, ','); lastComma >= 0 {
			rest = rest[:lastComma] // drop the size; the name itself may contain commas
		}
		// nvidia-smi prints [N/A] for a name that it cannot read.
		_, program := filepath.Split(strings.TrimSpace(strings.TrimSuffix(rest, "[N/A]")))
		program = strings.Map(printable, program[:min(len(program), maxProcessName)])
		all = append(all, process{uuid: uuid, pid: int(number(pid)), name: program})
	}
	slices.SortStableFunc(all, func(a, b process) int { return a.pid - b.pid })
	return all
}

func printable(r rune) rune {
	if r < ' ' || r > '~' {
		return '?'
	}
	return r
}
