package rankenv

import (
	"maps"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// A program that starts its own workers, such as Lightning's, starts none if it finds the variables
// of torchrun: it takes itself for a worker. So with --no-torchrun a rank gets none of them, except
// those of --env and --secret-env.
//
// MASTER_ADDR, MASTER_PORT and NODE_RANK remain. They describe no worker, and such programs need
// them to span several hosts.
//
// Muster sets neither group of variables for a batch script, which keeps its submitter's values.

// workerVariables are those by which a library recognizes a worker of torchrun.
var workerVariables = environ.List{
	"RANK", "WORLD_SIZE", "LOCAL_RANK", "LOCAL_WORLD_SIZE", "GROUP_RANK", "GROUP_WORLD_SIZE",
	"ROLE_NAME", "ROLE_RANK", "ROLE_WORLD_SIZE", "TORCHELASTIC_*",
}

// ownNames maps torchrun's variables to the names that replace them under --no-torchrun.
var ownNames = map[string]string{
	"RANK":             "MUSTER_RANK",
	"WORLD_SIZE":       "MUSTER_WORLD_SIZE",
	"LOCAL_RANK":       "MUSTER_LOCAL_RANK",
	"LOCAL_WORLD_SIZE": "MUSTER_LOCAL_WORLD_SIZE",
	"GROUP_WORLD_SIZE": "MUSTER_GROUP_WORLD_SIZE",
}

// dropWorkerVariables removes workerVariables from env if the program has --no-torchrun.
func dropWorkerVariables(env map[string]string, exec *musterv1.Exec) {
	if exec.GetNoTorchrun() {
		maps.DeleteFunc(env, func(name, _ string) bool { return workerVariables.Has(name) })
	}
}

// dropOuterPosition removes the ownNames that an agent or a submitter had as a rank of another job.
// The SDKs would prefer them to RANK.
func dropOuterPosition(env map[string]string) {
	for _, name := range ownNames {
		delete(env, name)
	}
}

// renamePosition replaces torchrun's variables with ownNames under --no-torchrun. For a batch
// script, it deletes all of torchrun's variables.
func renamePosition(env map[string]string, exec *musterv1.Exec) {
	if exec.GetSteps() {
		maps.DeleteFunc(env, func(name, _ string) bool { return isOfTorchrun(name) })
	}
	if !exec.GetNoTorchrun() {
		return
	}
	for name, own := range ownNames {
		env[own] = env[name]
	}
	dropWorkerVariables(env, exec)
}

func isOfTorchrun(name string) bool {
	return workerVariables.Has(name) || environ.List{"MASTER_ADDR", "MASTER_PORT", "NODE_RANK"}.Has(name)
}
