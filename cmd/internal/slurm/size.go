package slurm

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// MaxNodes and MaxTasksPerNode bound a job or a step. The latter is Slurm's default.
	MaxNodes, MaxTasksPerNode = 1 << 16, 512
	// maxCount bounds each number in an option, so that no product of them overflows.
	maxCount = 1 << 20
	// maxMegabytes is 64 TiB.
	maxMegabytes = 1 << 26
)

// Size is what the options of sbatch or srun ask for. A zero field means that its option is absent.
type Size struct {
	MinNodes, MaxNodes               int
	Tasks, TasksPerNode, TasksPerGPU int
	CPUsPerTask, CPUsPerGPU, MinCPUs int
	GPUs, GPUsPerNode, GPUsPerTask   int
	// NoGPUs is an explicit 0, or --gres=none.
	NoGPUs bool
	// GPUType is a model such as a100. gpuTypeSetting is the setting that names it.
	GPUType        string
	gpuTypeSetting Setting
	// defaultPartition is set if the job has the cluster's default, since it names no partition.
	defaultPartition string
	// These are megabytes. At most one of them is set.
	Memory, MemoryPerCPU, MemoryPerGPU int
	Overcommit                         bool
	// Hosts are required, and Excluded are avoided.
	Hosts, Excluded []string
	// These mean that ApplyDefaults has set CPUsPerGPU, or one of the amounts of memory.
	HasDefaultCPUs, HasDefaultMemory bool

	given Settings
}

// ReadSize reads the options about nodes, tasks, processors, GPUs and memory.
func ReadSize(given Settings) (Size, error) {
	s := Size{given: given, Overcommit: given.Has("overcommit")}
	counts := map[string]*int{
		"ntasks": &s.Tasks, "ntasks-per-node": &s.TasksPerNode, "ntasks-per-gpu": &s.TasksPerGPU,
		"cpus-per-task": &s.CPUsPerTask, "cpus-per-gpu": &s.CPUsPerGPU, "mincpus": &s.MinCPUs,
	}
	gpus := map[string]*int{"gpus": &s.GPUs, "gpus-per-node": &s.GPUsPerNode, "gpus-per-task": &s.GPUsPerTask}
	memories := map[string]*int{"mem": &s.Memory, "mem-per-cpu": &s.MemoryPerCPU, "mem-per-gpu": &s.MemoryPerGPU}
	var memory Setting // the latest of --mem, --mem-per-cpu and --mem-per-gpu
	for _, setting := range given.inEffect() {
		var err error
		name, value := setting.Name, setting.Value
		hasOtherMemory := memory.Option != nil && memory.Name != name
		switch {
		case counts[name] != nil:
			*counts[name], err = ParseCount(value, 1)
		case gpus[name] != nil:
			*gpus[name], err = s.readGPUs(setting, value)
		case memories[name] != nil && hasOtherMemory:
			err = fmt.Errorf("cannot be combined with --%s: specify only one of them", memory.Name)
		case memories[name] != nil:
			memory = setting
			*memories[name], err = parseMegabytes(value)
		case name == "gres":
			s.GPUsPerNode, err = s.readGres(setting)
		case name == "nodes":
			s.MinNodes, s.MaxNodes, err = parseNodes(value)
		case name == "nodelist":
			s.Hosts, err = readHosts(value)
		case name == "nodefile":
			s.Hosts, err = readHostFile(value)
		case name == "exclude":
			s.Excluded, err = readHosts(value)
		}
		if err != nil {
			return Size{}, setting.Errorf("%w", err)
		}
	}
	// Any option with 0 GPUs has set NoGPUs, but another option may ask for some.
	s.NoGPUs = s.NoGPUs && s.GPUs+s.GPUsPerNode+s.GPUsPerTask == 0
	return s, nil
}

// Defaults are those of a team, and 0 if it has none. Memory is in megabytes.
type Defaults struct{ CPUsPerGPU, MemoryPerGPU, MemoryPerCPU int }

// NamesCPUs reports whether an option gives the CPUs, so that no default applies.
func (s Size) NamesCPUs() bool { return s.given.Has("cpus-per-task") || s.given.Has("cpus-per-gpu") }

// NamesMemory reports whether an option gives the memory, even as 0, so that no default applies.
func (s Size) NamesMemory() bool {
	return slices.ContainsFunc([]string{"mem", "mem-per-cpu", "mem-per-gpu"}, s.given.Has)
}

// WantsAllMemory reports whether the job asks for all memory of each node, as Slurm does for 0.
func (s Size) WantsAllMemory() bool {
	return (s.given.Has("mem") || s.given.Has("mem-per-cpu")) && s.Memory+s.MemoryPerCPU == 0
}

// ApplyDefaults fills in the CPUs and the memory if no option names them.
func (s *Size) ApplyDefaults(d Defaults) {
	hasGPUs := s.GPUs+s.GPUsPerNode+s.GPUsPerTask+s.TasksPerGPU > 0
	if hasGPUs && d.CPUsPerGPU > 0 && !s.NamesCPUs() {
		s.CPUsPerGPU, s.HasDefaultCPUs = d.CPUsPerGPU, true
	}
	switch {
	case s.NamesMemory():
	case hasGPUs && d.MemoryPerGPU > 0:
		s.MemoryPerGPU, s.HasDefaultMemory = d.MemoryPerGPU, true
	case d.MemoryPerCPU > 0:
		s.MemoryPerCPU, s.HasDefaultMemory = d.MemoryPerCPU, true
	}
}

// ParseCount reads a whole number from least to maxCount.
func ParseCount(text string, least int) (int, error) {
	n, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || n < least || n > maxCount {
		return 0, fmt.Errorf("give a number from %d to %d", least, maxCount)
	}
	return n, nil
}

func parseNodes(text string) (least, most int, _ error) {
	first, last, isRange := strings.Cut(text, "-")
	if !isRange {
		last = first
	}
	least, err := ParseCount(first, 1)
	if err == nil {
		most, err = ParseCount(last, least)
	}
	if err != nil || least > MaxNodes {
		return 0, 0, fmt.Errorf("give a number of nodes from 1 to %d, or a range such as 2-4", MaxNodes)
	}
	return least, min(most, MaxNodes), nil
}

func parseMegabytes(text string) (int, error) {
	m := regexp.MustCompile(`^(\d{1,12})([KMGT]?)B?$`).FindStringSubmatch(strings.ToUpper(strings.TrimSpace(text)))
	if m == nil {
		return 0, errors.New("give megabytes, or a whole number with K, M, G or T, such as 16G")
	}
	n, _ := strconv.Atoi(m[1])
	switch m[2] {
	case "K":
		n = ceilDiv(n, 1024)
	case "G":
		n <<= 10
	case "T":
		n <<= 20
	}
	if n > maxMegabytes {
		return 0, errors.New("give at most 64T")
	}
	return n, nil
}

// readGPUs reads [TYPE:]COUNT.
func (s *Size) readGPUs(setting Setting, text string) (int, error) {
	model, count, hasModel := strings.Cut(text, ":")
	if !hasModel {
		model, count = "", text
	}
	n, err := ParseCount(count, 0)
	if err != nil {
		return 0, errors.New("specify a number of GPUs with an optional type, such as 4 or a100:4")
	}
	if model != "" {
		s.GPUType, s.gpuTypeSetting = model, setting
	}
	s.NoGPUs = s.NoGPUs || n == 0
	return n, nil
}

// readGres reads gpu[:TYPE][:COUNT], or none.
func (s *Size) readGres(setting Setting) (int, error) {
	text := strings.TrimPrefix(strings.TrimPrefix(setting.Value, "gres:"), "gres/")
	if text == "" || strings.EqualFold(text, "none") {
		return s.readGPUs(setting, "0")
	}
	name, rest, _ := strings.Cut(text, ":")
	if name != "gpu" || strings.Contains(rest, ",") {
		return 0, errors.New("the only supported resource is gpu: write gpu:4 or gpu:a100:4, and select other hosts with --constraint")
	}
	if _, err := strconv.Atoi(rest); err != nil && !strings.Contains(rest, ":") {
		rest += ":1" // the count defaults to 1
	}
	return s.readGPUs(setting, rest)
}

// Share is an amount of resources on one node. Memory is in megabytes, and 0 if it is not counted.
type Share struct{ CPUs, GPUs, Memory int }

// Holds reports whether a room has enough for a share.
func (room Share) Holds(share Share) bool {
	return room.CPUs >= share.CPUs && room.GPUs >= share.GPUs && room.Memory >= share.Memory
}

// CountsTasks reports whether an option gives or implies the number of tasks.
func (s Size) CountsTasks() bool {
	isGiven := s.Tasks+s.TasksPerNode+s.TasksPerGPU > 0
	isImplied := (s.GPUs > 0 || s.MinNodes > 0) && s.GPUsPerTask > 0
	return isGiven || isImplied
}

// TasksOn returns the total number of tasks for a given number of nodes.
func (s Size) TasksOn(nodes int) int {
	switch {
	case s.Tasks > 0:
		return s.Tasks
	case s.TasksPerNode > 0:
		return nodes * s.TasksPerNode
	case s.TasksPerGPU > 0:
		return max(nodes, s.TasksPerGPU*max(s.GPUs, nodes*s.GPUsPerNode))
	case s.GPUsPerTask > 0:
		return max(nodes, s.GPUs/s.GPUsPerTask)
	}
	return nodes
}

// ShareOf returns the resources that one node needs for its tasks. nodes is the total of nodes.
func (s Size) ShareOf(tasks, nodes int) Share {
	gpus := max(s.GPUsPerNode, ceilDiv(s.GPUs, nodes), tasks*s.GPUsPerTask)
	if s.TasksPerGPU > 0 {
		gpus = max(gpus, ceilDiv(tasks, s.TasksPerGPU))
	}
	cpus := max(s.CPUsPerTask, 1)
	if !s.Overcommit {
		cpus *= tasks
	}
	const beyondAnyHost = maxMegabytes + 1 // a cap that keeps the products below from overflowing
	gpus = min(gpus, beyondAnyHost)
	cpus = min(max(cpus, gpus*s.CPUsPerGPU, s.MinCPUs), beyondAnyHost)
	return Share{CPUs: cpus, GPUs: gpus, Memory: max(s.Memory, cpus*s.MemoryPerCPU, gpus*s.MemoryPerGPU)}
}

// ShareOn returns the resources per node for a given number of nodes. Every node gets as much as
// the first, which has the most tasks.
func (s Size) ShareOn(nodes int) Share {
	share := s.ShareOf(ceilDiv(s.TasksOn(nodes), nodes), nodes)
	if s.MinNodes > 0 { // with --nodes, reserve processors for --ntasks-per-node even if --ntasks is lower
		share.CPUs = max(share.CPUs, s.ShareOf(s.TasksPerNode, nodes).CPUs)
	}
	return share
}

// Shortage returns an error that names the option which asks for more than room. The text whose
// precedes the available amount, as in "the largest host has".
func (s Size) Shortage(share, room Share, whose string) error {
	const tasks = " ntasks-per-node ntasks ntasks-per-gpu"
	switch {
	case share.GPUs > room.GPUs:
		return s.Blame("gpus-per-task gres gpus-per-node gpus"+tasks,
			"GPUs on each node: the job needs %d, and %s %d", share.GPUs, whose, room.GPUs)
	case share.CPUs > room.CPUs && s.HasDefaultCPUs && share.CPUs == share.GPUs*s.CPUsPerGPU:
		return fmt.Errorf("CPUs on each node: your team's default of %d for each GPU needs %d, and %s %d; specify --cpus-per-gpu",
			s.CPUsPerGPU, share.CPUs, whose, room.CPUs)
	case share.CPUs <= room.CPUs && s.HasDefaultMemory:
		return fmt.Errorf("memory on each node: your team's default needs %dM, and %s %dM; specify --mem", share.Memory, whose, room.Memory)
	case share.CPUs > room.CPUs:
		return s.Blame("cpus-per-task cpus-per-gpu mincpus"+tasks,
			"CPUs on each node: the job needs %d, and %s %d", share.CPUs, whose, room.CPUs)
	}
	return s.Blame("mem mem-per-cpu mem-per-gpu", "memory on each node: the job needs %dM, and %s %dM", share.Memory, whose, room.Memory)
}

// Blame returns an error that names the first given option in options, a space-separated list.
func (s Size) Blame(options, format string, args ...any) error {
	names := strings.Fields(options)
	if i := slices.IndexFunc(names, s.given.Has); i >= 0 {
		setting, _ := s.given.Last(names[i])
		return setting.Errorf(format, args...)
	}
	return fmt.Errorf(format, args...)
}

// Spread divides tasks among nodes. The earlier nodes get the remainder.
func Spread(tasks, nodes int) []int {
	counts := make([]int, nodes)
	for i := range counts {
		counts[i] = ceilDiv(tasks-i, nodes)
	}
	return counts
}

// FoldCounts writes a number for each node as Slurm does, such as "8(x3),2".
func FoldCounts[N cmp.Ordered](counts []N) string {
	var parts []string
	for len(counts) > 0 {
		part, equal := fmt.Sprint(counts[0]), 1
		for equal < len(counts) && counts[equal] == counts[0] {
			equal++
		}
		if equal > 1 {
			part += fmt.Sprintf("(x%d)", equal)
		}
		parts = append(parts, part)
		counts = counts[equal:]
	}
	return strings.Join(parts, ",")
}

func ceilDiv(total, parts int) int { return (total + parts - 1) / parts }
