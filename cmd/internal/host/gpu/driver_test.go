package gpu

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	musterv1 "muster/proto/muster/v1"
)

const (
	mismatch      = "echo Failed to initialize NVML: Driver/library version mismatch; exit 18"
	allLackDriver = "0 NO_DRIVER, 1 NO_DRIVER, 2 NO_DRIVER"
)

func TestDriver_OnlyAClearAnswerChangesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Before("exit 255")
		h.reports("")
		require.Equal(t, driverWorks, h.gpus[0].Driver)
		h.Before(mismatch)
		h.reports(allLackDriver)
		h.Before("exit 255")
		h.restart()
		h.reports("")
		require.Equal(t, driverMismatched, h.gpus[2].Driver)
		h.Before("")
		h.reports("")
		require.Equal(t, driverWorks, h.gpus[2].Driver)
	})
}

func TestDriver_IsMissingFromTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Before("exit 9")
		h.reports(allLackDriver)
		require.Equal(t, driverMissing, h.gpus[2].Driver)
		h.receive(answer{unasked: true}, false)
		require.Equal(t, driverWorks, h.gpus[2].Driver)
	})
}

func TestDriver_LosesAGPUThatIsNotOffered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.cfg.Devices = h.cfg.Devices[:2]
		h.Xid(2, 79)
		h.reports("")
		require.Equal(t, driverNeedsReboot, h.gpus[0].Driver)
		h.cfg.Boot = "second"
		h.restart()
		h.reports("0 PRESENT, 1 PRESENT")
		require.Equal(t, driverWorks, h.gpus[0].Driver)
	})
}

func TestDriver_NamesTheLostGPUFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Set(0, verdictField, "Reboot")
		h.Set(2, "utilization.gpu", "[GPU is lost]")
		h.reports("2 LOST, 0 NEEDS_REBOOT")
	})
}

func TestDriver_AGPUThatNeverCameUpIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withoutLastGPU := func() *host {
			h := newHost(t)
			h.learn(identity{Index: 2, Address: "0000:1c:00", Node: "/dev/nvidia2"})
			h.Remove(2)
			return h
		}
		h := withoutLastGPU()
		h.reports("2 NEEDS_RESET, 0 PRESENT, 1 PRESENT")
		h.cfg.Devices = h.cfg.Devices[:2]
		h.restart()
		h.reports("")
		require.Equal(t, driverWorks, h.gpus[0].Driver, "also if the host does not offer it")

		h = withoutLastGPU()
		h.Xid(2, 79)
		h.reports("2 XID 79, 2 LOST, 0 PRESENT, 1 PRESENT")
	})
}

func TestDrainP2P_EndsWithoutAReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Set(1, verdictField, "Drain P2P")
		h.reports("1 DRAINS_P2P")
		h.Set(1, verdictField, "None")
		h.Record("NVRM: Xid (PCI:0000:1b:00): 154, GPU recovery action changed from 0x3 (Drain P2P) to 0x0 (None)")
		h.reports("1 DRAINED_P2P")
	})
}

func TestMIG_IsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, log := newHost(t), &strings.Builder{}
		h.cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: log})
		h.Set(1, migField, "Enabled")
		h.reports(allPresent)
		require.Equal(t, []bool{false, true}, []bool{h.gpus[0].Split, h.gpus[1].Split})
		require.Contains(t, log.String(), "nvidia-smi -L")
	})
}

func TestMemory_FollowsTheClusterAndOutlastsAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.commits = make(wakeup)
		close(h.commits)
		learns := func(faults uint32, out *musterv1.GPUFault) *musterv1.GPUMemory {
			h.cfg.Verdicts = func(context.Context) ([]*musterv1.GPUState, error) {
				return []*musterv1.GPUState{{Gpu: &musterv1.GPU{Device: "1"}, Faults: faults, Out: out}}, nil
			}
			h.refreshMemories(t.Context(), nil)
			return h.gpus[1].Memory
		}
		fault := &musterv1.GPUFault{Kind: loggedXid, Xid: 48}
		learns(1, fault)
		h.cfg.Boot = "second"
		h.restart()
		h.reports(allPresent)
		require.Equal(t, "first", learns(1, fault).Boot)
		require.NotNil(t, learns(0, nil).Out, "a cluster that has lost the fault does not clear it")
		require.Nil(t, learns(1, nil).Out)

		h.cfg.Boot = "third"
		h.Set(1, "uuid", fakegpu.UUID(7))
		h.restart()
		h.reports(allPresent)
		require.Nil(t, h.gpus[1].Memory, "the GPU was replaced")
	})
}

func TestFabric_OnlyAnUnfinishedOrFailedRegistrationClosesTheGPUs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		for _, c := range []struct {
			state, status, news string
			want                driverTrouble
		}{
			{"N/A", "N/A", "", driverWorks},
			{"Not Supported", "Success", "", driverWorks},
			{"Not Started", "N/A", allLackDriver, fabricNotReady},
			{"In Progress", "[N/A]", "", fabricNotReady},
			{"Completed", "Success", "", driverWorks},
			{"Completed", "[Not Supported]", "", driverWorks},
			{"Completed", "Unknown Error", allLackDriver, fabricNotReady},
		} {
			h.Set(1, fabricStateField, c.state)
			h.Set(1, fabricStatusField, c.status)
			h.reports(c.news)
			require.Equal(t, c.want, h.gpus[0].Driver, c)
		}

		// An answer without these fields does not open the GPUs.
		h.Before(`case $1 in *fabric*) exit 255 ;; esac`)
		h.reports("")
		require.Equal(t, fabricNotReady, h.gpus[0].Driver)
	})
}

func TestFabric_AnOlderDriverLacksTheFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Before(`for f in fabric.state fabric.status; do
			case $1 in *$f*) echo "Field \"$f\" is not a valid field to query."; exit 2 ;; esac
		done`)
		h.reports(allPresent)
		require.Equal(t, driverWorks, h.gpus[0].Driver)
		h.Set(2, failureField, "Yes") // the other fields are still read
		h.reports("2 NEEDS_REPAIR")
	})
}

func TestDriver_FindsNoGPUWhileItStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Before("echo No devices were found; exit 6")
		h.reports(allLackDriver)
		h.Before("")
		h.reports(allPresent)
		require.Equal(t, driverWorks, h.gpus[0].Driver)
	})
}
