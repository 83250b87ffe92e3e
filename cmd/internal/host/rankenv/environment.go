package rankenv

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/host/hardware"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// RunVariable names one run of one rank. Every descendant of the program inherits it, and can be
// found by it.
const RunVariable = "MUSTER_RUN"

// SubmitDirVariable names the directory in which a job was submitted.
const SubmitDirVariable = "MUSTER_SUBMIT_DIR"

// Mark returns the entry "MUSTER_RUN=value" for a spawn order. The value is unique across agents
// and clusters, and does not reveal the agent's key.
func Mark(order uint64, key string) string {
	sum := sha256.Sum256([]byte(key + "/" + strconv.FormatUint(order, 10)))
	return RunVariable + "=" + hex.EncodeToString(sum[:8])
}

// errorFileVariable is set by the keeper, which has the file.
const errorFileVariable = "TORCHELASTIC_ERROR_FILE"

// Build returns the environment of a rank's program. In rising precedence, it merges defaults and
// the variables of the agent, the submitter, the world and the rank. progress is the path of the
// progress file, and mark is a result of Mark.
func Build(agentEnv []string, servers []string, order *musterv1.SpawnOrder, mark, progress string) []string {
	return BuildIn(nil, agentEnv, servers, order, mark, progress)
}

// BuildIn is Build for a program in a container, which may be nil. The variables of its image yield
// to those of the world and of the rank.
func BuildIn(inside *container.Info, agentEnv, servers []string, order *musterv1.SpawnOrder, mark, progress string) []string {
	chosen := defaults(order)
	inherited := inherit(agentEnv, order)
	ofSubmitter := submitted(order)
	ofRank := rankVariables(servers, order, mark, progress)
	env := make(map[string]string, len(inherited)+len(ofSubmitter)+len(ofRank)+len(chosen)) // so that it need not grow
	maps.Copy(env, inherited)
	maps.Copy(env, ofSubmitter)
	if inside != nil {
		container.DropCertificates(env, inside.Findings.Missing)
		container.AddVariables(env, inside.Env)
	}
	dropOuterPosition(env)                    // MUSTER_RANK and the like, if inherited from an enclosing job
	dropWorkerVariables(env, order.GetExec()) // torchrun's variables, under --no-torchrun
	dropWorkerVariables(chosen, order.GetExec())
	for _, v := range order.GetExec().GetVariables() {
		env[v.GetKey()] = v.GetValue()
	}
	for _, v := range programSecrets(order.GetExec()) {
		env[v.GetName()] = string(v.GetValue())
	}
	hardware.ShowDevices(env, inherited, order)
	maps.Copy(env, ofRank)
	maps.DeleteFunc(chosen, func(name, _ string) bool { return isSet(env, name) })
	describeToJAX(chosen, order)
	addChosen(env, chosen, inherited[environ.ChosenVariable])
	delete(env, errorFileVariable) // most programs would prefer this value to the keeper's
	return sortedList(env)
}

// Certificates returns container.Certificates for the variables that a rank inherits.
func Certificates(agentEnv []string, order *musterv1.SpawnOrder) []string {
	return slices.Concat(container.Certificates(inherit(agentEnv, order)), container.Certificates(submitted(order)))
}

// YieldsToImage reports whether an image replaces or removes an inherited variable, or may do so.
func YieldsToImage(name string) bool { return container.LocatesSoftware(name) || name == "PYTHONPATH" }

// defaults returns the variables that Muster chooses for a rank unless another source sets them.
func defaults(order *musterv1.SpawnOrder) map[string]string {
	env := map[string]string{"PYTHONUNBUFFERED": "1"} // else prints appear when the program ends
	if order.GetExec().GetSteps() {
		return env // a batch script must find what it would find under Slurm
	}
	env["TORCH_NCCL_ASYNC_ERROR_HANDLING"] = "1" // as torchrun does
	env["ROLE_NAME"] = "default"
	if order.GetLocalWorldSize() > 1 {
		env["OMP_NUM_THREADS"] = "1" // as torchrun does, since ranks would compete for processors
	}
	if milliCPUs := order.GetResources().GetMilliCpus(); milliCPUs > 0 {
		env["OMP_NUM_THREADS"] = decimal(max(milliCPUs/1000, 1))
	}
	return env
}

func isSet(env map[string]string, name string) bool {
	_, ok := env[name]
	return ok
}

// addChosen adds the variables that Muster has chosen, and lists their checksums in
// environ.ChosenVariable. So a job that the rank submits does not inherit them. outer is the list
// of an outer rank, whose entries stay.
func addChosen(env, chosen map[string]string, outer string) {
	sums := strings.FieldsFunc(outer, func(r rune) bool { return r == ',' })
	for name, value := range chosen {
		env[name] = value
		sums = append(sums, environ.Checksum(name, value))
	}
	slices.Sort(sums)
	env[environ.ChosenVariable] = strings.Join(slices.Compact(sums), ",")
}

// WithDefaults adds to a result of Build the defaults that neither env nor the world's image sets.
// image may be nil. It counts apart from env, since a batch node merges its variables only later.
func WithDefaults(env []string, defaults map[string]string, image *container.Info) []string {
	if len(defaults) == 0 {
		return env
	}
	merged := byName(env)
	var ofImage map[string]string
	if image != nil {
		ofImage = byName(image.Env)
	}
	chosen := maps.Clone(defaults)
	maps.DeleteFunc(chosen, func(name, _ string) bool { return isSet(merged, name) || isSet(ofImage, name) })
	addChosen(merged, chosen, merged[environ.ChosenVariable])
	return sortedList(merged)
}

// byName turns NAME=value entries into a map, in which later entries win.
func byName(list []string) map[string]string {
	env := make(map[string]string, len(list))
	for _, v := range list {
		if name, value, ok := strings.Cut(v, "="); ok {
			env[name] = value
		}
	}
	return env
}

func sortedList(env map[string]string) []string {
	list := make([]string, 0, len(env))
	for name, value := range env {
		list = append(list, name+"="+value)
	}
	slices.Sort(list)
	return list
}

// Overrides reports whether the ranks of a program get their own value of a variable, whatever the
// world gives them.
func Overrides(exec *musterv1.Exec, name string) bool {
	listsOwnDevices := hardware.ListsDevices(name) && exec.GetDevicesPerProc() > 0
	return isOfRank(exec, name) || name == errorFileVariable || name == environ.ChosenVariable || listsOwnDevices
}

// isOfRank reports whether a variable is among the rankVariables of a program.
func isOfRank(exec *musterv1.Exec, name string) bool {
	_, own := rankVariables(nil, &musterv1.SpawnOrder{Exec: exec}, "", "")[name]
	return own
}

// rankVariables returns the variables that tell a rank its position in its job.
func rankVariables(servers []string, order *musterv1.SpawnOrder, mark, progress string) map[string]string {
	attempt := max(order.GetAttempt(), 1)
	p := order.GetProc()
	_, run, _ := strings.Cut(mark, "=")
	env := map[string]string{
		"MUSTER_WORLD":       p.GetWorld(),
		"MUSTER_GENERATION":  strconv.FormatUint(order.GetGeneration(), 10),
		"MUSTER_ATTEMPT":     decimal(attempt),
		"MUSTER_PROC_ID":     id.SeatOf(p).String(),
		"MUSTER_INCARNATION": strconv.FormatUint(p.GetIncarnation(), 10),
		"MUSTER_SERVERS":     strings.Join(servers, ","),
		"MUSTER_TOKEN":       order.GetPass(),
		"MUSTER_PROGRESS":    progress,
		"MUSTER_PREEMPTED":   PreemptedPath(progress),
		RunVariable:          run,
		"RANK":               decimal(p.GetRank()),
		"WORLD_SIZE":         decimal(order.GetWorldSize()),
		"LOCAL_RANK":         decimal(order.GetLocalRank()),
		"LOCAL_WORLD_SIZE":   decimal(order.GetLocalWorldSize()),
		"NODE_RANK":          decimal(order.GetPlace()),
		"GROUP_RANK":         decimal(order.GetPlace()),
		"MASTER_ADDR":        order.GetMasterAddress(),
		"MASTER_PORT":        decimal(order.GetMasterPort()),

		// Libraries that know torchrun look for these.
		"GROUP_WORLD_SIZE":             decimal(order.GetPlaces()),
		"ROLE_RANK":                    decimal(p.GetRank()),
		"ROLE_WORLD_SIZE":              decimal(order.GetWorldSize()),
		"TORCHELASTIC_RUN_ID":          p.GetWorld(),
		"TORCHELASTIC_RESTART_COUNT":   decimal(attempt - 1),
		"TORCHELASTIC_MAX_RESTARTS":    decimal(order.GetMaxRestarts()),
		"TORCHELASTIC_USE_AGENT_STORE": "False",
	}
	renamePosition(env, order.GetExec()) // --no-torchrun and batch scripts hide torchrun's names
	return env
}

// submitted returns the variables that the submitter of a world had.
func submitted(order *musterv1.SpawnOrder) map[string]string {
	return byName(strings.Split(string(order.GetEnvironment().GetVariables()), "\x00"))
}

// PreemptedPath names the file that exists while the world of a program is to be preempted. It
// returns an empty text for a program without a progress file.
func PreemptedPath(progressPath string) string {
	if progressPath == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(progressPath), "preempted")
}

// attemptVariables differ between attempts, as do those of rankVariables.
var attemptVariables = environ.List{
	errorFileVariable, environ.ChosenVariable, "MUSTER_COLLECTIVES", "JAX_COORDINATOR_ADDRESS", "OMPI_COMM_WORLD_*", "SLURM_*",
}

// ChangesWithAttempt reports whether a variable may differ between two attempts of a rank.
func ChangesWithAttempt(name string) bool {
	return isOfRank(nil, name) || isOfRank(&musterv1.Exec{NoTorchrun: true}, name) || attemptVariables.Has(name)
}

// Delete removes variables from env, like slices.DeleteFunc. A final * stands for any text.
func Delete(env []string, names ...string) []string {
	return slices.DeleteFunc(env, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return environ.List(names).Has(name)
	})
}
