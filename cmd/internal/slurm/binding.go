package slurm

import (
	"cmp"
	"math/bits"
	"strconv"
	"strings"
)

// --gpu-bind chooses among the GPUs that a step has on a node. These count from 0, as under a Slurm
// that confines devices. Three tasks with four GPUs see:
//
//	VALUE             TASK 0  TASK 1  TASK 2
//	none, closest     all     all     all     the CPUs of a task do not choose its GPUs
//	single:2          0       0       1
//	per_task:2        0,1     2,3     0,1
//	map_gpu:3*2,1     3       3       1
//	mask_gpu:0x3,0x4  0,1     2       0,1     a short list begins again
//
// --accel-bind=g means closest, and overrides --gpu-bind.

// A GPUBinding says which GPUs of its node a task sees. With the zero value, it sees all.
type GPUBinding struct {
	// IsVerbose asks for a line about each task.
	IsVerbose bool

	gpusPerTask, tasksPerGPU int
	masks                    []uint64 // one for each task, with a bit for each GPU
}

// GPUBinding reads the options that bind GPUs. A value that earlier releases have ignored gets a
// warning, and no refusal.
func (s Size) GPUBinding() (b GPUBinding, warning string, err error) {
	implied := GPUBinding{gpusPerTask: s.GPUsPerTask, tasksPerGPU: s.TasksPerGPU}
	setting, _ := s.given.Last("gpu-bind")
	value, isVerbose := strings.CutPrefix(strings.ToLower(setting.Value), "verbose,")
	if strings.Contains(s.given.Value("accel-bind"), "g") {
		value = "closest"
	}
	switch kind, rest, _ := strings.Cut(value, ":"); kind {
	case "", "verbose":
		b = implied
	case "none", "closest":
	case "per_task":
		b.gpusPerTask, err = ParseCount(rest, 1)
	case "single":
		b.tasksPerGPU, err = ParseCount(rest, 1)
	default:
		b.masks = parseMasks(kind, rest)
		if b.masks == nil {
			const advice = "give closest, none, single:N, per_task:N, or a list such as map_gpu:1,0 or mask_gpu:0x3,0xc"
			return implied, "warning: " + setting.Errorf("it has no effect: %s", advice).Error(), nil
		}
	}
	if err != nil {
		return GPUBinding{}, "", setting.Errorf("%w", err)
	}
	b.IsVerbose = isVerbose
	return b, "", nil
}

// parseMasks reads the list of map_gpu or mask_gpu. It returns nil for anything else.
func parseMasks(kind, list string) (masks []uint64) {
	for item := range strings.SplitSeq(list, ",") {
		text, times, _ := strings.Cut(item, "*")
		count, badCount := ParseCount(cmp.Or(times, "1"), 1)
		mask, badNumber := strconv.ParseUint(text, 0, 64) // Slurm too reads a mask without 0x as decimal
		isList := kind == "map_gpu" || kind == "mask_gpu"
		if !isList || badCount != nil || badNumber != nil {
			return nil
		}
		if kind == "map_gpu" {
			mask = 1 << mask
		}
		for range min(count, MaxTasksPerNode-len(masks)) {
			masks = append(masks, mask)
		}
	}
	return masks
}

// Select returns those of a step's GPUs on a node that the task with the number local there sees.
func (b GPUBinding) Select(gpus []int, local int) (seen []int) {
	switch {
	case len(gpus) == 0:
		return gpus
	case b.Misses(gpus, local):
		return gpus[:1]
	case b.masks != nil:
		for i, gpu := range gpus {
			if b.maskOf(local)&(1<<i) != 0 {
				seen = append(seen, gpu)
			}
		}
		return seen
	case b.gpusPerTask > 0:
		for i := range min(b.gpusPerTask, len(gpus)) {
			seen = append(seen, gpus[(local*b.gpusPerTask+i)%len(gpus)])
		}
		return seen
	case b.tasksPerGPU > 0:
		return []int{gpus[local/b.tasksPerGPU%len(gpus)]}
	}
	return gpus
}

// Misses reports whether a list names none of the GPUs for a task. As under Slurm, that task gets
// the first one.
func (b GPUBinding) Misses(gpus []int, local int) bool {
	return b.masks != nil && bits.TrailingZeros64(b.maskOf(local)) >= len(gpus)
}

func (b GPUBinding) maskOf(local int) uint64 { return b.masks[local%len(b.masks)] }
