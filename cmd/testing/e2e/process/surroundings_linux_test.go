package process

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
)

// onOwnServer runs a script of bash, which must succeed, below an optional wrapper.
func onOwnServer(t *testing.T, script string, wrapper ...string) {
	t.Helper()
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	examples, err := filepath.Abs("../../../../deploy/examples")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	const prelude = `set -e; $M server --listen $MUSTER_SERVERS --data-dir d --log-level error & server=$!
		trap 'for p in $(jobs -p | tac); do kill $p && wait $p || true; done' EXIT
		joins() { until [ "$(grep -cs joined: log)" = $1 ]; do kill -0 $!; sleep 0.1; done; }
		$M world list --timeout 30s; set -x
	`
	wrapper = append(wrapper, "bash", "-c", prelude+script)
	cmd := exec.CommandContext(ctx, wrapper[0], wrapper[1:]...)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "M="+Binary(t), "MUSTER_SERVERS="+free[0], "EXAMPLES="+examples)
	cmd.SysProcAttr, cmd.WaitDelay = local.Attributes(), time.Second
	out, err := cmd.CombinedOutput()
	log, _ := os.ReadFile(filepath.Join(cmd.Dir, "log"))
	require.NoError(t, err, "%s%s", out, log)
}

// TestPodmanScript_PassesWhatTheAgentSets replaces podman by a script that prints its arguments.
func TestPodmanScript_PassesWhatTheAgentSets(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	onOwnServer(t, `unset TMPDIR; mkdir bin; echo 'printf "%s\n" "$@"' >bin/podman; chmod +x bin/podman; PATH=$PWD/bin:$PATH
		{ compgen -e; echo TMPDIR; } >before # an image with another user could not enter that
		ROCR_VISIBLE_DEVICES=0 CUDA_DEVICE_ORDER=PCI_BUS_ID $M host --state-dir h --devices 0 --cpus 1 2>log &
		$M submit --wait --gpus 1 --cpus 1 --jax --mpi -- bash -c 'compgen -e >names; "$EXAMPLES/containers/podman.sh" image >args'
		grep -x PMI_FD names; grep -xA1 -e --preserve-fds args | grep -x 1
		sed -n '/^--env$/{n;s/\*/.*/;p}' args >passed
		test -z "$(grep -vxFf before names | grep -vxf passed)"`)
}

func TestHost_OneGPUList(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	onOwnServer(t, `HIP_VISIBLE_DEVICES=0 $M host --state-dir h --devices 0 2>log &
		lists='test "${CUDA_VISIBLE_DEVICES-unset}/${HIP_VISIBLE_DEVICES-unset}" = $0'
		$M submit --wait --gpus 1 -- sh -c "$lists" 0/unset
		$M submit --wait --gpus 0 -- sh -c "$lists" /`)
}

func TestHost_UserHasTheGroupsOfTheNameService(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("run it as root")
	}
	onOwnServer(t, `mkdir bin; printf '#!/bin/sh\necho 70100' >bin/id; chmod +x bin/id
		PATH=$PWD/bin:$PATH $M host --state-dir h --user nobody 2>log &
		$M submit --wait --cwd / -- grep '^Groups:.*70100' /proc/self/status`)
}

func TestHost_WithALoginSurvivesARename(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "run it as root", "unshare", "--uts", "hostname", "before")
	onOwnServer(t, `hostname before; $M access add pool --role host >invitation
		$M host --state-dir h --login invitation 2>log & joins 1
		hostname after; kill -HUP $!; joins 2
		kill $!; wait $!; $M host --state-dir h 2>>log & joins 3
		$M hosts | grep '^before  *alive'
		kill $!; wait $!; $M host --state-dir h --machine after 2>&1 | grep 'give --machine before'`, "unshare", "--uts")
}

func TestMpirun_InAScriptWarnsOfItsDirectory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install openmpi-bin", "mpirun.openmpi", "--version")
	onOwnServer(t, `export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 OMPI_MCA_oob_tcp_if_include=lo
		for name in a b; do $M host --state-dir $name --machine $name --slots 1 2>>log & done
		mkdir code; touch code/file
		$M submit --wait --upload code --procs 2 --mpirun -- sh -c 'mpirun.openmpi true; mpirun.openmpi --wdir /proc/self/cwd true' >out 2>&1
		test $(grep -c 'give mpirun --wdir' out) = 1`)
}
