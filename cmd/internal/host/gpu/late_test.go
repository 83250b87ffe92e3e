package gpu

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
)

// addNode gives a GPU its entry in the driver's list, and its node.
func addNode(t *testing.T, gpu int) {
	dir := filepath.Join(root, "proc/driver/nvidia/gpus", fakegpu.Address(gpu)+".0")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, os.MkdirAll(filepath.Join(root, "dev"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "information"), fmt.Appendf(nil, "Model: H100\nDevice Minor: %d\n", gpu), 0o644))
	require.NoError(t, os.WriteFile(fmt.Sprintf("%s/dev/nvidia%d", root, gpu), nil, 0o644))
}

func TestAwaitMore_WaitsUntilNoMoreAppear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root = t.TempDir()
		addNode(t, 0)
		known := Count()
		put(t, root+"/dev/dri/renderD128", "") // the screen of a server is no GPU
		hour, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.False(t, AwaitMore(hour, known))

		addNode(t, 1)
		time.AfterFunc(lookInterval*3/2, func() { addNode(t, 2) })
		require.True(t, AwaitMore(t.Context(), known))
		require.Len(t, nvidiaNodes(), 3)
	})
}

func TestLateNodes_RenumberOnlyTheGPUsAfterThem(t *testing.T) {
	root = t.TempDir()
	addNode(t, 0)
	addNode(t, 2)
	m := newMonitor(testConfig("0", "1"))
	m.learnInstalled(nil)
	addNode(t, 3)
	require.True(t, m.KeepsNumbers([]string{"0", "1"}))
	addNode(t, 1)
	require.True(t, m.KeepsNumbers([]string{"0"}))
	require.False(t, m.KeepsNumbers([]string{"1"}))

	cfg := testConfig("0", "1", "2", "3")
	cfg.Stored = m.encode()
	next := newMonitor(cfg)
	next.learnInstalled(nil)
	for gpu, device := range cfg.Devices {
		require.Equal(t, fakegpu.Address(gpu), next.cardOf(device).Address)
	}
}

func TestLateNodes_CloseTheGPUsOnlyIfTheMachineHasHadThem(t *testing.T) {
	root = t.TempDir()
	t.Setenv("PATH", root)
	addNode(t, 0)
	m := newMonitor(testConfig("0"))
	require.False(t, m.lacksNodes())
	put(t, root+"/dev/nvidia-uvm", "")
	require.False(t, m.lacksNodes())

	cfg := testConfig("0")
	cfg.Boot, cfg.Stored = "second", m.encode()
	m = newMonitor(cfg)
	require.NoError(t, os.Remove(root+"/dev/nvidia-uvm"))
	require.True(t, m.lacksNodes())
	require.NoError(t, os.WriteFile(root+"/nvidia-modprobe", nil, 0o755))
	require.False(t, m.lacksNodes(), "CUDA creates the node on demand")
	put(t, root+"/proc/self/status", "NoNewPrivs:\t1\n")
	require.True(t, m.lacksNodes())
}
