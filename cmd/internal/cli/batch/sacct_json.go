package batch

import (
	"fmt"
	"time"
)

// describe returns a job in the JSON of sacct.
func (p *accountReport) describe(r *jobRow) object {
	array, index, indexes := r.jsonArray()
	allocated, steps := []object{}, []object{}
	if r.hasStarted() {
		allocated = r.tresJSON(r.granted())
	}
	if r.hasStarted() && p.showsSteps {
		steps = append(steps, r.batchStep().stepJSON())
	}
	return object{
		"job_id":      r.accountedID(),
		"array":       object{"job_id": array, "task_id": index, "task": indexes},
		"name":        r.name(),
		"user":        r.user,
		"group":       r.group(),
		"account":     r.account(),
		"association": object{"account": r.account(), "cluster": clusterName, "partition": "", "user": r.user},
		"qos":         r.qos(),
		"partition":   r.accountedPartition(),
		"cluster":     clusterName,
		"comment":     object{"job": r.comment(), "administrator": "", "system": ""},

		"state":       object{"current": []string{r.state.name}, "reason": r.reason},
		"exit_code":   r.jsonExit(),
		"priority":    numberOf(max(r.priority(), 0)),
		"restart_cnt": r.restarts,
		"steps":       steps,
		"time": object{
			"submission": unixSeconds(r.submitted()),
			"eligible":   unixSeconds(r.eligible()),
			"start":      unixSeconds(r.start),
			"end":        unixSeconds(r.end),
			"planned":    numberOf(int(r.waited().Seconds())),
			"elapsed":    int(r.elapsed.Seconds()),
			"suspended":  0,
			"limit":      r.jsonLimit(),
			"total":      r.usedCPUJSON(),
		},

		"nodes":            r.accountedNodes(),
		"allocation_nodes": r.allocatedNodes(),
		"constraints":      r.constraints(),
		"required":         object{"CPUs": r.requested().cpus, "memory_per_node": numberOf(r.megabytesPerNode()), "memory_per_cpu": jsonNumber{}},
		"tres":             object{"requested": r.tresJSON(r.requested()), "allocated": allocated},

		"working_directory": r.workDir(),
		"stdin_expanded":    r.inputFile(),
		"stdout_expanded":   r.outputFile(),
		"stderr_expanded":   r.errorFile(),
	}
}

// stepJSON describes the row of a batch step. Slurm lists its peak memory in bytes, as "requested".
func (r *jobRow) stepJSON() object {
	peaks := []object{}
	if r.hasPeak() {
		peaks = append(peaks, tresMemory.counted(r.peakMemory))
	}
	return object{
		"step":      object{"id": fmt.Sprint(r.accountedID()) + batchStep, "name": "batch"},
		"state":     []string{r.state.name},
		"exit_code": r.jsonExit(),
		"nodes":     object{"count": r.nodes, "range": r.nodeList, "list": append([]string{}, r.hosts...)},
		"tasks":     object{"count": 1},
		"time":      object{"start": jsonTime(r.start), "end": jsonTime(r.end), "elapsed": int(r.elapsed.Seconds()), "total": r.usedCPUJSON()},
		"tres":      object{"allocated": r.tresJSON(r.granted()), "requested": object{"max": peaks}},
	}
}

func (r *jobRow) usedCPUJSON() object {
	used := r.usedCPU()
	return object{"seconds": int(used.Seconds()), "microseconds": (used % time.Second).Microseconds()}
}

// A tres is a "trackable resource". Slurm's own have fixed ids, and those of a site begin at 1001.
type tres struct {
	kind, name string
	id         int
}

var (
	tresCPU     = tres{"cpu", "", 1}
	tresMemory  = tres{"mem", "", 2}
	tresNode    = tres{"node", "", 4}
	tresBilling = tres{"billing", "", 5}
	tresGPU     = tres{"gres", "gpu", 1001}
)

func (t tres) counted(count uint64) object {
	return object{"type": t.kind, "name": t.name, "id": t.id, "count": count}
}

func (r *jobRow) tresJSON(has resources) []object {
	all := []object{tresCPU.counted(uint64(has.cpus))}
	if has.memory > 0 {
		all = append(all, tresMemory.counted(has.memory/megabyte))
	}
	all = append(all, tresNode.counted(uint64(r.nodes)))
	if !r.isStep {
		all = append(all, tresBilling.counted(uint64(has.cpus)))
	}
	if has.gpus > 0 {
		all = append(all, tresGPU.counted(uint64(has.gpus)))
	}
	return all
}
