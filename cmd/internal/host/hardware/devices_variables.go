package hardware

import (
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// AMD's libraries filter the GPUs twice. The runtime applies rocrVariable. HIP then takes the
// numbers of hipVariable, or else those of devicesVariable, as positions in the rest. The devices
// of a host are such positions, so they go to the last two, and the first stays the agent's.
const (
	devicesVariable = "CUDA_VISIBLE_DEVICES"
	hipVariable     = "HIP_VISIBLE_DEVICES"
	rocrVariable    = "ROCR_VISIBLE_DEVICES"
)

var (
	// listVariables name the devices of a rank.
	listVariables = []string{devicesVariable, hipVariable}
	// numberingVariables decide which GPU a number in those lists means.
	numberingVariables = []string{rocrVariable, "CUDA_DEVICE_ORDER"}
)

// ListsDevices reports whether a variable names the devices of a rank.
func ListsDevices(name string) bool { return slices.Contains(listVariables, name) }

// SelectsDevices reports whether a variable is one that a world with GPUs cannot set.
func SelectsDevices(name string) bool {
	return ListsDevices(name) || slices.Contains(numberingVariables, name)
}

// ShowDevices changes the variables of a rank so that it sees the devices of its order. agents has
// those of the agent.
func ShowDevices(env, agents map[string]string, order *musterv1.SpawnOrder) {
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
		if value, ok := agents[name]; ok {
			env[name] = value
		}
	}
	if len(order.GetDevices()) == 0 {
		env[rocrVariable] = "" // some versions of HIP take an empty list of their own for all GPUs
	}
}

// SurplusVariables are withheld from ranks with GPUs. Programs such as Ray narrow
// CUDA's list for each worker, and a second list then contradicts or overrides it.
type SurplusVariables []string

// FindSurplusVariables returns the variables to withhold on this machine. oneList is the flag
// --one-gpu-list.
func FindSurplusVariables(oneList bool) SurplusVariables {
	switch {
	case len(installedDevices()) > 0:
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
