package specflags

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// noteDevices points to --gpus if ranks with --devices may share a host. The least size of an
// elastic world decides that too, since it grows by whole hosts.
func noteDevices(cmd *cobra.Command, spec *musterv1.WorldSpec) {
	hasSeveralRanks := slices.ContainsFunc(spec.GetShape().GetDims(), func(dim uint32) bool { return dim > 1 })
	mayShareHost := hasSeveralRanks && spec.GetProcsPerHost() != 1
	if spec.GetExec().GetDevicesPerProc() > 0 && mayShareHost {
		fmt.Fprintln(cmd.ErrOrStderr(), "muster: note: with --devices, each rank sees only its own GPUs; "+
			"programs written for torchrun select a GPU by LOCAL_RANK, and need --gpus")
	}
}

// ownGPUVariables returns the flags with which a program selects its GPUs, such as
// "--env CUDA_VISIBLE_DEVICES". With --devices it returns nil, since warnOverridden warns then.
func ownGPUVariables(exec *musterv1.Exec) (flags []string) {
	if exec.GetDevicesPerProc() > 0 {
		return nil
	}
	for _, v := range exec.GetVariables() {
		if hardware.SelectsDevices(v.GetKey()) {
			flags = append(flags, "--env "+v.GetKey())
		}
	}
	for _, v := range exec.GetSecrets() {
		if hardware.SelectsDevices(v.GetName()) {
			flags = append(flags, "--secret-env "+v.GetName())
		}
	}
	return flags
}

// warnOfGPUVariables warns of each variable with which a program would select its GPUs in vain.
func warnOfGPUVariables(cmd *cobra.Command, exec *musterv1.Exec, why string) {
	for _, flag := range ownGPUVariables(exec) {
		parse.Warn(cmd.ErrOrStderr(), flag+" has no effect: "+why)
	}
}

// setByRequest is the reason for warnOfGPUVariables if a world has asked for its GPUs.
const setByRequest = "Muster selects the GPUs that the ranks of this job see"

// hasGPUsFlag reports whether a world has --gpus, which may be 0.
func hasGPUsFlag(spec *musterv1.WorldSpec) bool {
	return spec.GetResources() != nil && spec.Resources.Gpus != nil
}

// WarnOfRun warns if `muster run` has both --gpus and a variable that selects GPUs.
func WarnOfRun(cmd *cobra.Command, spec *musterv1.WorldSpec) {
	if hasGPUsFlag(spec) {
		warnOfGPUVariables(cmd, spec.Exec, setByRequest)
	}
}

// WarnOfNewWorld warns of a --grace that the cluster may cut, and of variables that select GPUs but
// will be overridden. Without --gpus, a setting of the cluster decides whether they are. Failed
// queries are ignored, since the request that creates the world reports such errors.
func WarnOfNewWorld(ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, spec *musterv1.WorldSpec) {
	warnOfLongGrace(ctx, cmd, cluster, spec)
	switch {
	case len(ownGPUVariables(spec.GetExec())) == 0:
	case hasGPUsFlag(spec):
		warnOfGPUVariables(cmd, spec.Exec, setByRequest)
	default:
		status, _ := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
		if status.GetState().GetSettings().GetUnrequestedDevices() == fsm.DevicesBySlot {
			warnOfGPUVariables(cmd, spec.Exec, "on the hosts of the pool, a rank sees only the GPUs that its job holds; use --gpus")
		}
	}
}

// WarnOfUpdate warns if an update sets a variable that selects GPUs, although Muster selects them.
func WarnOfUpdate(ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.RestartRequest) {
	if len(ownGPUVariables(req.GetExec())) == 0 {
		return
	}
	_, world, _ := lookup.NewestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{req.GetWorld()}, OmitProcs: true})
	if hasGPUsFlag(world.GetSpec()) || world.GetSpec().GetExec().GetDevicesPerProc() > 0 || world.GetGpus() > 0 {
		warnOfGPUVariables(cmd, req.GetExec(), setByRequest)
	}
}

// BatchLog marks the standard error of a command whose flags describe a batch script. Muster sets
// fewer variables for such a program, so fewer need a warning.
type BatchLog struct{ io.Writer }

// warnOverridden warns of each variable of a program that its ranks will not get.
func warnOverridden(cmd *cobra.Command, exec *musterv1.Exec) {
	_, isBatch := cmd.ErrOrStderr().(BatchLog)
	if isBatch {
		exec = proto.CloneOf(exec)
		exec.Steps = true
	}
	check := func(flag, name string) {
		if rankenv.Overrides(exec, name) {
			remedy := cmp.Or(variableRemedies[name], "use another name, or set it in a wrapper script")
			parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("%s %s has no effect: Muster sets that variable for each rank; %s", flag, name, remedy))
		}
	}
	for _, v := range exec.GetVariables() {
		check("--env", v.GetKey())
	}
	for _, v := range exec.GetSecrets() {
		check("--secret-env", v.GetName())
	}
}

// variableRemedies has advice for a user who tries to set one of these variables.
var variableRemedies = map[string]string{
	"MASTER_ADDR":               "pass --advertise to 'muster run' or 'muster host'",
	"MASTER_PORT":               "use --master-port",
	"CUDA_VISIBLE_DEVICES":      "omit --devices to choose the GPUs yourself",
	"HIP_VISIBLE_DEVICES":       "omit --devices to choose the GPUs yourself",
	"TORCHELASTIC_MAX_RESTARTS": "use --restart and --max-restarts",
}
