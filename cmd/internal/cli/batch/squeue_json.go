package batch

import (
	"io"
	"iter"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
)

// printQueueJSON prints the answer of squeue and of `scontrol show job`.
func printQueueJSON(out io.Writer, rows iter.Seq[*jobRow]) error {
	now := jsonTime(time.Now())
	return printJSON(out, rows, (*jobRow).queueJSON, object{"last_update": now, "last_backfill": now})
}

func (r *jobRow) queueJSON() object {
	array, index, indexes := r.jsonArray()
	uid, _ := strconv.Atoi(r.uid)
	return object{
		"job_id":            r.rawID,
		"array_job_id":      numberOf(array),
		"array_task_id":     index,
		"array_task_string": indexes,
		"array_max_tasks":   numberOf(r.jobSpec.GetArray().GetAtOnce()),
		"name":              r.name(),
		"user_name":         r.user,
		"user_id":           uid,
		"group_name":        r.group(),
		"account":           r.account(),
		"qos":               r.qos(),
		"partition":         r.partition(),
		"cluster":           clusterName,
		"comment":           r.comment(),

		"job_state":         []string{r.state.name},
		"state_reason":      r.reason,
		"state_description": r.reasonDescription(),
		"exit_code":         r.jsonExit(),
		"dependency":        r.dependency,
		"priority":          numberOf(max(r.priority(), 0)),
		"nice":              -r.priority(),
		"hold":              r.isHeld(),
		"requeue":           r.spec.GetRequeue(),
		"restart_cnt":       r.restarts,

		"submit_time":   jsonTime(r.submitted()),
		"eligible_time": jsonTime(r.eligible()),
		"accrue_time":   jsonTime(r.eligible()),
		"start_time":    jsonTime(r.expectedStart()),
		"end_time":      jsonTime(r.expectedEnd()),
		"time_limit":    r.jsonLimit(),

		"nodes":                 r.nodeList,
		"node_count":            numberOf(r.nodes),
		"job_resources":         r.resourcesJSON(),
		"batch_host":            r.batchHost(),
		"required_nodes":        slurm.FoldHosts(r.spec.GetHosts()),
		"excluded_nodes":        slurm.FoldHosts(r.spec.GetAvoidHosts()),
		"features":              r.constraints(),
		"cpus":                  numberOf(r.cpus()),
		"minimum_cpus_per_node": numberOf(r.minCPUsPerNode()),
		"cpus_per_task":         numberOf(r.cpusPerTask()),
		"tasks":                 numberOf(r.tasks()),
		"tasks_per_node":        numberOf(r.tasksPerNode()),
		"memory_per_node":       numberOf(r.megabytesPerNode()),
		"memory_per_cpu":        jsonNumber{},
		"tres_per_node":         strings.Replace(r.gresPerNode(), ":", "/", 1), // 24.11 writes gres/gpu:2
		"tres_req_str":          r.requestedTRES(),
		"tres_alloc_str":        only((*jobRow).hasStarted, (*jobRow).tres)(r),

		"batch_flag":                r.isUnattended(),
		"allocating_node":           r.batch().SubmitHost,
		"command":                   withoutNull(r.command()),
		"current_working_directory": r.workDir(),
		"standard_input":            r.inputFile(),
		"standard_output":           r.outputFile(),
		"standard_error":            r.errorFile(),
	}
}

// resourcesJSON describes the nodes in the order of their ranks. It is empty while a job has none,
// as under Slurm. Otherwise Slurm's schema requires each of these keys, and clients rely on that.
func (r *jobRow) resourcesJSON() object {
	if r.hosts == nil {
		return object{}
	}
	// Slurm counts as used what the steps of a job have reserved. The servers do not know about
	// steps or cores, so all resources count as used, and the list of sockets is empty.
	var allocation []object
	for i, name := range r.hosts {
		has := r.grantedOn(i)
		cpus := object{"count": has.cpus, "used": has.cpus}
		memory := object{"allocated": has.memory / megabyte, "used": has.memory / megabyte}
		allocation = append(allocation, object{"index": i, "name": name, "cpus": cpus, "memory": memory, "sockets": []object{}})
	}
	sharing := "ONE_ROW" // other jobs may use the node's other CPUs
	if r.spec.GetWholeHosts() {
		sharing = "RESERVED"
	}
	return object{
		"cpus":             r.cpus(),
		"threads_per_core": numberOf(1),
		"select_type":      []string{"CPU", "MEMORY"}, // SelectTypeParameters of configRecord
		"nodes": object{
			"count": r.nodes, "list": r.nodeList, "whole": r.spec.GetWholeHosts(), "select_type": []string{sharing}, "allocation": allocation,
		},
	}
}
