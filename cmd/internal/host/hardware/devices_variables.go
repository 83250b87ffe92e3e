package hardware

import (
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// AMD's libraries filter the GPUs twice. First the runtime applies rocrVariable. HIP then reads
// hipVariable, or else cudaVariable, as positions among the remaining GPUs. A host's devices are
// such positions, so a rank gets them in both variables, and keeps the agent's rocrVariable.
const (
	cudaVariable = "CUDA_VISIBLE_DEVICES"
	hipVariable  = "HIP_VISIBLE_DEVICES"
	rocrVariable = "ROCR_VISIBLE_DEVICES"
)

var (
	// listVariables name the devices of a rank.
	listVariables = []string{cudaVariable, hipVariable}
	// numberingVariables decide which GPU a number in those lists means.
	numberingVariables = []string{rocrVariable, "CUDA_DEVICE_ORDER"}
)

// ListsDevices reports whether a variable names the devices of a rank.
func ListsDevices(name string) bool { return slices.Contains(listVariables, name) }

// SelectsDevices reports whether a variable is one that a world with GPUs cannot set.
func SelectsDevices(name string) bool {
	return ListsDevices(name) || slices.Contains(numberingVariables, name)
}

// ShowDevices changes env so that a rank sees the devices of its order. If the rank must see no
// other GPU, the numberingVariables are reset to their values in agentEnv.
func ShowDevices(env, agentEnv map[string]string, order *musterv1.SpawnOrder) {
	if len(order.GetDevices()) == 0 && !order.GetOnlyDevices() {
		return
	}
	for _, name := range listVariables {
		env[name] = strings.Join(order.GetDevices(), ",")
	}
	if !order.GetOnlyDevices() {
		return
	}
	for _, name := range numberingVariables {
		delete(env, name)
		if value, ok := agentEnv[name]; ok {
			env[name] = value
		}
	}
	if len(order.GetDevices()) == 0 {
		env[rocrVariable] = "" // some versions of HIP read an empty hipVariable as all GPUs
	}
}

// SurplusVariables are withheld from ranks with GPUs. Programs such as Ray narrow
// CUDA's list for each worker, and a second list then contradicts or overrides it.
type SurplusVariables []string

// FindSurplusVariables returns the variables to withhold on this machine. oneList is the flag
// --one-gpu-list.
func FindSurplusVariables(oneList bool) SurplusVariables {
	switch {
	case len(nvidiaDevices()) > 0:
		return SurplusVariables{hipVariable, rocrVariable}
	case oneList:
		return SurplusVariables{hipVariable}
	}
	return nil
}

// Of returns the variables to withhold from the rank of an order. A rank without GPUs keeps its
// empty lists, or it would see all GPUs.
func (s SurplusVariables) Of(order *musterv1.SpawnOrder) []string {
	if len(order.GetDevices()) == 0 {
		return nil
	}
	return s
}
