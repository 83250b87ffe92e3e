package rankenv

import (
	"slices"
	"strings"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// An agent that Slurm has started has the variables of one task. If its ranks inherited them, all
// would have the same SLURM_PROCID. So each rank gets the values of a task of its own, unless it
// stands for the batch script. A place is the group of a world's ranks on one host.

// bindingVariables have the processors and the memory of the agent's task. An srun below the rank,
// or in a job that the rank submits, would take them as its options.
var bindingVariables = environ.List{"SLURM_CPU_BIND*", "SLURM_MEM_BIND*"}

func isUnderSlurm(env map[string]string) bool {
	for name := range env {
		if strings.HasPrefix(name, "SLURM_") {
			return true
		}
	}
	return false
}

// standsForBatchScript reports whether the only rank of a world runs in a batch script, outside of
// any step. Slurm's counts then describe the allocation, and the rank may need them for an srun.
func standsForBatchScript(env map[string]string, order *musterv1.SpawnOrder) bool {
	isInStep := env["SLURM_STEP_ID"] != ""
	isFirstTask := env["SLURM_PROCID"] == "" || env["SLURM_PROCID"] == "0"
	return order.GetWorldSize() == 1 && !isInStep && isFirstTask
}

// becomeSlurmTask changes Slurm's variables as if srun had started each rank as a task. It does not
// unset them, since programs such as submitit then take every rank for the only one.
func becomeSlurmTask(env map[string]string, order *musterv1.SpawnOrder) {
	for name := range env {
		if bindingVariables.Has(name) {
			delete(env, name)
		}
	}
	if isSet(env, "SLURM_NTASKS") {
		env["SLURM_NTASKS_PER_NODE"] = "" // filled in below; Lightning needs it for several tasks
	}
	rank, size, local := order.GetProc().GetRank(), order.GetWorldSize(), order.GetLocalWorldSize()
	sizes := placeSizes(order)
	for name, value := range map[string]uint32{
		"SLURM_PROCID": rank, "SLURM_LOCALID": order.GetLocalRank(), "SLURM_NODEID": order.GetPlace(),
		"SLURM_NTASKS": size, "SLURM_NPROCS": size, "SLURM_STEP_NUM_TASKS": size,
		"SLURM_NTASKS_PER_NODE": slices.Max(sizes), "SLURM_STEP_NUM_NODES": order.GetPlaces(),
	} {
		replace(env, name, decimal(value))
	}
	replace(env, "SLURM_TASKS_PER_NODE", slurm.FoldCounts(sizes))
	replace(env, "SLURM_STEP_TASKS_PER_NODE", slurm.FoldCounts(sizes))
	if isSet(env, "SLURM_GTIDS") {
		first := rank - order.GetLocalRank()
		var ranks []string
		for i := range local {
			ranks = append(ranks, decimal(first+i))
		}
		env["SLURM_GTIDS"] = strings.Join(ranks, ",")
	}
	if node := env["SLURMD_NODENAME"]; node != "" && order.GetPlaces() == 1 {
		replace(env, "SLURM_STEP_NODELIST", node) // JAX looks for rank 0 on the first node listed
	}
}

// replace changes a variable if it is set.
func replace(env map[string]string, name, value string) {
	if isSet(env, name) {
		env[name] = value
	}
}

// placeSizes returns the number of ranks in each place. An order gives only its own place's size,
// so all places but the last are assumed equal. If that is impossible, the result is an estimate
// with the right sums before and after this place. For example, if the first of 3 places has 4 of
// 10 ranks, the result is 4, 4, 2. If it has 2 of them, the result is 2, 4, 4.
func placeSizes(order *musterv1.SpawnOrder) []uint32 {
	local := order.GetLocalWorldSize()
	ranksBefore := order.GetProc().GetRank() - order.GetLocalRank()
	sizes := append(spread(ranksBefore, order.GetPlace()), local)
	isLast := order.GetPlaces() <= order.GetPlace()+1 || order.GetWorldSize() <= ranksBefore+local
	if isLast {
		return sizes
	}
	ranksAfter := order.GetWorldSize() - ranksBefore - local
	placesAfter := order.GetPlaces() - order.GetPlace() - 1
	inFullPlaces := (placesAfter - 1) * local
	if inFullPlaces < ranksAfter && ranksAfter <= inFullPlaces+local {
		return slices.Concat(sizes, spread(inFullPlaces, placesAfter-1), []uint32{ranksAfter - inFullPlaces})
	}
	return append(sizes, spread(ranksAfter, placesAfter)...)
}

// spread divides ranks among places as evenly as possible, the greater places first.
func spread(ranks, places uint32) (sizes []uint32) {
	for i := range places {
		sizes = append(sizes, (ranks+places-1-i)/places)
	}
	return sizes
}
