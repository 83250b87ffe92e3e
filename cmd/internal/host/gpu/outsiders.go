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

const (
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
}

// findOutsiders sets card.Outsider for each free GPU that a process outside Muster uses, and clears
// it for the other GPUs. If the query fails, it changes nothing.
func (m *Monitor) findOutsiders(ctx context.Context, hasSMI bool) {
	began := time.Now()
	held := m.cfg.Held()
	isFree := func(device string) bool { return !slices.Contains(held, device) }
	var found []process
	if hasSMI && slices.ContainsFunc(m.cfg.Devices, isFree) {
		var err error
		found, err = m.queryOutsiders(ctx)
		if err != nil {
			return
		}
	}
	held = append(held, m.cfg.Held()...) // A rank may have started during the query.
	m.mu.Lock()
	defer m.mu.Unlock()
	for device, c := range m.offered {
		outsider := ""
		i := slices.IndexFunc(found, func(p process) bool { return p.uuid == c.UUID })
		if i >= 0 && isFree(device) && c.given.Before(began) {
			outsider = fmt.Sprintf("%s (pid %d)", cmp.Or(found[i].name, "a process"), found[i].pid)
		}
		if outsider != c.Outsider {
			c.Outsider = outsider
			m.changed.send()
		}
	}
}

// queryOutsiders returns the processes outside Muster that use a GPU. It gets their names in a
// second query, since a name with a line break could fake a process on another GPU.
func (m *Monitor) queryOutsiders(ctx context.Context) ([]process, error) {
	const query = "--query-compute-apps=gpu_uuid,pid"
	out, err := m.smi.run(ctx, query)
	found := parseProcesses(out)
	if len(found) == 0 {
		return nil, err
	}
	own := m.cfg.Processes()
	found = slices.DeleteFunc(found, func(p process) bool { return slices.Contains(own, p.pid) || isDescendant(p.pid) })
	if len(found) == 0 {
		return nil, err
	}
	out, _ = m.smi.run(ctx, query+",process_name,used_gpu_memory")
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
