package process

import (
	"testing"

	"muster/cmd/testing/need"
)

// This table tries each protection against each kind of rank. A protection is easily lost for one
// kind, since a keeper, a batch node, srun or mpirun may stand between the agent and the program.
//
// A kind knows how to get a program started. A protection has such a program, and checks what a
// user sees. So a new kind is one entry of rankKinds. All cells share three servers. To run one:
//
//	-run TestProtections/secrets/srun$

// rankKind is one way in which a user's program comes to run. A shell reads its texts.
type rankKind struct {
	name string
	// command submits the job, with options.
	command submitCommand
	options string
	// launcher precedes the program in the job's script.
	launcher string
	// fileSuffix has the patterns that the name of the output file needs.
	fileSuffix string
	// proof is a condition that holds only where the program is meant to run.
	proof string
	// needs skip the kind's cells, or prepare them.
	needs cellNeeds
	// unwatched says why --hang-after does not apply.
	unwatched string
}

const (
	mpirunOnTwoHosts = "--mpirun --procs 2 --procs-per-host 1 --distinct-hosts"
	mpirunOnce       = "mpirun.openmpi --allow-run-as-root --mca oob_tcp_if_include lo -n 1"
	srunOnSecondNode = "srun -N1 -n1 -r1"
	isOnSecondNode   = `[ "$SLURMD_NODENAME" != "$SCRIPT_NODE" ]`
	isInStep         = `[ -n "$SLURM_STEP_ID" ]`
	isInImage        = "[ -e /marker ]"
)

var rankKinds = []rankKind{
	{name: "plain", command: bySubmit},
	{name: "script", command: bySbatch},
	{
		name: "srun", command: bySbatch, options: "-N2",
		launcher: srunOnSecondNode, proof: isOnSecondNode,
	},
	{
		name: "mpirun", command: bySubmit, options: mpirunOnTwoHosts, fileSuffix: ".%r",
		launcher: mpirunOnce, needs: cellNeeds{withOpenMPI},
	},
	{
		name: "salloc", command: bySalloc, options: "-N2",
		launcher: srunOnSecondNode, proof: isInStep,
	},
	{name: "lone srun", command: byLoneSrun, launcher: "srun $OPTIONS", proof: isInStep},
	{name: "script of an array", command: bySbatch, options: "--array 3", fileSuffix: ".%a"},
	{
		name: "plain in an image", command: bySubmit, options: "--image $IMAGE",
		proof: isInImage, needs: cellNeeds{withImage},
	},
	{
		name: "script in an image", command: bySbatch, options: "--container-image $IMAGE",
		proof: isInImage, needs: cellNeeds{withImage},
	},
	{
		name: "plain of an array", command: bySubmit, options: "--array 3", fileSuffix: ".%a",
		needs: cellNeeds{onlyInLongRuns},
	},
	{
		name: "srun in its own image", command: bySbatch, options: "-N2",
		launcher: srunOnSecondNode + " --container-image $IMAGE",
		proof:    isInImage + " && " + isOnSecondNode, needs: cellNeeds{onlyInLongRuns, withImage},
	},
	{
		name: "lone srun in an image", command: byLoneSrun, options: "--container-image $IMAGE",
		launcher: "srun $OPTIONS", proof: isInImage, needs: cellNeeds{onlyInLongRuns, withImage},
	},
	{
		name: "mpirun on another host", command: bySubmit, options: mpirunOnTwoHosts, fileSuffix: ".%r",
		launcher: mpirunOnce + " --host rank-1",
		proof:    `[ "$NODE_RANK" = 1 ]`, needs: cellNeeds{onlyInLongRuns, withOpenMPI},
		unwatched: "only the first host of mpirun reports progress",
	},
}

// protections has the slow ones first, so that the others run while those wait.
var protections = []struct {
	name  string
	check func(*protectionCell)
	// exempts returns why the protection cannot apply to a kind, or nothing.
	exempts func(rankKind) string
}{
	{"killed caller", (*protectionCell).endsWithKilledCaller, unlessAllocation},
	{"once despite a lost host", (*protectionCell).lostHostIsFinal, unlessAllocation},
	{"no hang beside ended tasks", (*protectionCell).endedTasksDoNotHang, withFlags(ifUnwatched)},
	{"no hang after a step", (*protectionCell).scriptDoesNotHangAfterStep, withFlags(unlessStep)},
	{"output names a hang", (*protectionCell).outputNamesHang, withFlags(ifUnwatched)},
	{"output names a cancel", (*protectionCell).outputNamesCancel, noKind},
	{"output names the time limit", (*protectionCell).outputNamesTimeLimit, noKind},
	{"output names memory", (*protectionCell).outputNamesMemory, noKind},
	{"secrets", (*protectionCell).secretsAreMasked, withFlags(noKind)},
	{"secrets in files of a step", (*protectionCell).secretsAreMaskedInStepFiles, withFlags(unlessStep)},
	{"signals on a full disk", (*protectionCell).signalsArriveOnFullDisk, noKind},
	{"upload", (*protectionCell).uploadKeepsOutputWithUser, withFlags(noKind)},
	{"upload without the directory", (*protectionCell).scontrolNamesRealOutput, withFlags(unlessBatch)},
	{"failed write", (*protectionCell).failedWriteIsReported, ifAllocation},
	{"failed write of a step", (*protectionCell).failedWriteOfStepIsReported, unlessStep},
	{"cancels itself", (*protectionCell).selfCancelIsFinal, noKind},
	{"once despite a drain", (*protectionCell).drainIsFinal, unlessAllocation},
	{"once despite requests", (*protectionCell).noRequestRepeatsIt, unlessAllocation},
	{"no preemption", (*protectionCell).keepsRoomFromUrgentJob, unlessAllocation},
}

func noKind(rankKind) string { return "" }

func ifUnwatched(k rankKind) string { return k.unwatched }

func unlessStep(k rankKind) string {
	if k.isStep() {
		return ""
	}
	return "no srun starts this program, so it has no step"
}

func unlessBatch(k rankKind) string {
	if k.command.isSlurm {
		return ""
	}
	return "--log-file makes missing directories, so its path is always the real one"
}

// withFlags is for a protection that a flag of `muster submit` turns on.
func withFlags(exempts func(rankKind) string) func(rankKind) string {
	return func(k rankKind) string {
		if k.command.caller != "" {
			return "an allocation has no script, and so no #MUSTER line that could ask for it"
		}
		return exempts(k)
	}
}

func ifAllocation(k rankKind) string {
	if k.command.caller == "" {
		return ""
	}
	return "an allocation has no output file, so only the write of a step can fail"
}

func unlessAllocation(k rankKind) string {
	if k.command.caller != "" {
		return ""
	}
	return "this job needs no caller, and may run again"
}

func TestProtections(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	pool := newProtectionPool(t)
	cells := pool.sideBySide(t)
	defer cells.wait()
	for _, protection := range protections {
		for _, kind := range rankKinds {
			name := protection.name + "/" + kind.name
			why := protection.exempts(kind)
			if why != "" {
				t.Logf("%s does not apply: %s", name, why)
				continue
			}
			cells.run(name, func(t *testing.T, u *batchUser) {
				protection.check(pool.cell(t, u, kind))
			})
		}
	}
}
