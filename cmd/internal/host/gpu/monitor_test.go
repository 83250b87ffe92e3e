package gpu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// recorder is a Cluster.
type recorder struct {
	mu      sync.Mutex
	gpus    []*musterv1.GPU
	news    []string
	commits wakeup
}

func (r *recorder) SetGPUs(_ string, gpus []*musterv1.GPU) { r.gpus = gpus }

func (r *recorder) ReportGPU(n *musterv1.GPUNews) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.news = append(r.news, strings.TrimSuffix(fmt.Sprintf("%s %s %d", n.Device, n.Kind.String()[len("KIND_"):], n.Xid), " 0"))
}

func (r *recorder) FlushGPUs(ctx context.Context) error {
	await(ctx, r.commits)
	return ctx.Err()
}

func (r *recorder) take() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer func() { r.news = nil }()
	return strings.Join(r.news, ", ")
}

func testConfig(devices ...string) Config {
	return Config{
		Options: Options{Poll: DefaultPoll}, Devices: devices, Boot: "first", Wait: need.Patience, Logger: hclog.NewNullLogger(),
		Store: func([]byte) error { return nil }, Check: func(context.Context) error { return nil },
		Held: func() []string { return nil }, Processes: func() []int { return nil },
	}
}

// host has three GPUs, and a Monitor without goroutines. Tests that poll it run in virtual time,
// which stands still while nvidia-smi runs, so that no timeout can expire.
type host struct {
	*Monitor
	*fakegpu.Machine
	recorder
	t *testing.T
}

func newHost(t *testing.T) *host {
	root = t.TempDir()
	h := &host{Machine: fakegpu.New(t, 3), t: t}
	t.Setenv("PATH", strings.TrimPrefix(h.Path(), "PATH="))
	t.Setenv(orderVariable, "")
	h.Monitor = newMonitor(testConfig(h.Devices...))
	h.cfg.KernelLog = h.Log
	h.restart()
	return h
}

const allPresent = "0 PRESENT, 1 PRESENT, 2 PRESENT"

func polledHost(t *testing.T) *host {
	h := newHost(t)
	h.reports(allPresent)
	return h
}

func (h *host) restart() {
	h.cfg.Stored = h.encode()
	h.Monitor = newMonitor(h.cfg)
	h.cluster = &h.recorder
	require.NoError(h.t, h.openLog())
}

// reports reads both sources, and compares the news.
func (h *host) reports(want string) {
	h.t.Helper()
	h.readLog()
	a, usedSMI := h.poll(h.t.Context(), nil, answer{})
	h.receive(a, usedSMI)
	require.Equal(h.t, want, h.take())
}

func (h *host) receive(a answer, usedSMI bool) {
	for _, r := range a.readings {
		h.learn(r.identity)
	}
	h.apply(a)
	h.conclude(h.t.Context(), usedSMI)
}

func put(t *testing.T, path, text string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
}

func TestPoll_BadOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unable = "echo Unable to determine the device handle for GPU"
		for commands, want := range map[string]string{
			"exit 15": "", "exit 0": "", "kill -9 $$": "", "echo No devices were found; exit 6": "", "head -c 3000000 /dev/zero; exit": "",

			"printf '" + soundLine + "1, GPU-'; exit":                    "",
			"printf '" + soundLine + "'; exit 15":                        "",
			"printf '" + soundLine + "'; exit":                           "1 LOST, 2 LOST",
			"rm -rf gpu/1; trap 'exit 15' 0":                             "1 LOST",
			unable + " 0000:1B:00.0: GPU is lost.; exit 15":              "1 LOST",
			unable + "0000:1C:00.0: Unknown Error; exit 255":             "2 LOST",
			unable + "1: Unknown Error; exit 255":                        "1 LOST",
			unable + "1: 0000:1B:00.0: Insufficient Permissions; exit 4": "",
		} {
			t.Log(commands)
			h := polledHost(t)
			h.Before(commands)
			h.reports(want)
			h.reports("")
			require.Len(t, h.gpus, 3)
		}
	})
}

func TestPoll_LacksAField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Before("case $1 in *ecc*) exit 2;; esac")
		h.reports(allPresent)
		h.Before("rm -f gpu/0/" + verdictField)
		h.Set(1, pendingField, "Yes")
		h.Set(2, "utilization.gpu", "93")
		h.reports("1 ADVISES_RESET")
		s, _ := h.Sample("2")
		require.EqualValues(t, 93, s.Busy)
		h.Set(2, errorsField, "1")
		h.reports("2 NEEDS_RESET")
		h.Set(2, errorsField, "2")
		h.reports("2 NEEDS_RESET")
		h.Set(2, errorsField, "0")
		h.reports("2 WAS_RESET")
	})
}

func TestPoll_RepeatsTheFaultOfAGPUInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Set(1, verdictField, "Reset")
		h.reports("1 NEEDS_RESET")
		h.Give(nil, []string{"0", "1"})
		h.reports("1 NEEDS_RESET")
		h.reports("")
		h.Set(1, verdictField, "None")
		h.Give(nil, []string{"1"})
		h.reports("1 WAS_RESET")
	})
}

func TestCatchUp_AwaitsAPollUnlessOneHangs(t *testing.T) {
	root = t.TempDir()
	dir := root + "/sys/devices/0000:c5:00.0/"
	put(t, dir+"ras/umc_err_count", "ue: 0\n")
	put(t, root+"/sys/class/drm/renderD129/dev", "")
	require.NoError(t, os.Symlink(dir, root+"/sys/class/drm/renderD129/device"))
	synctest.Test(t, func(t *testing.T) {
		m, r := newMonitor(testConfig("0")), &recorder{}
		go m.Run(t.Context(), r)
		go m.followDriver(t.Context(), []string{"renderD129"}, nil)
		synctest.Wait()
		put(t, dir+"ras/umc_err_count", "ue: 1\n")
		m.CatchUp()
		require.Equal(t, "0 PRESENT, 0 NEEDS_RESET", r.take())

		hung, began := newMonitor(testConfig("0")), time.Now()
		hung.busySince = began.Add(-time.Minute)
		hung.CatchUp()
		require.Zero(t, time.Since(began)) // virtual
	})
}

func TestPoll_HangsOrIsMissing(t *testing.T) {
	need.RealTime(t) // nvidia-smi must time out once, and not before
	h := polledHost(t)
	h.Before("sleep 1000")
	h.smi.timeout = 10 * time.Millisecond
	h.reports("")
	t.Setenv("PATH", "")
	h.Xid(1, 79)
	h.reports("1 XID 79")
	h.state.Cards[0].sample.At = time.Now().Add(-time.Hour)
	_, fresh := h.Sample("0")
	require.False(t, fresh)
}

func TestPoll_NumbersOutliveAGPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Remove(1)
		h.Set(2, "index", "1")
		h.restart()
		h.Xid(2, 13)
		h.reports("2 XID 13, 1 LOST")
		require.Contains(t, h.Give([]string{"CUDA_VISIBLE_DEVICES=0"}, []string{"0"}), "CUDA_VISIBLE_DEVICES=0")
		require.Contains(t, h.Give([]string{"CUDA_VISIBLE_DEVICES=2"}, []string{"2"}), "CUDA_VISIBLE_DEVICES="+fakegpu.UUID(2))
	})
}

func TestReturn_NeedsTheDriverAndTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.Record(verdictText + "0x1 (GPU Reset Required)")
		h.Set(1, verdictField, "Reset")
		h.reports("0 NEEDS_RESET 154, 1 NEEDS_RESET")
		h.Set(1, verdictField, "[Unknown Error]")
		h.reports("")
		h.Set(1, verdictField, "None")
		h.Record(verdictText + "0x0 (None)")
		passes := h.cfg.Check
		h.cfg.Check = func(context.Context) error { return errors.New("no") }
		h.reports("")
		h.cfg.Check = passes
		h.restart()
		h.reports("0 WAS_RESET, 1 WAS_RESET")

		h.Record(verdictText + "0x0 (None)")
		h.cfg.Check = func(context.Context) error { h.Xid(0, 48); h.readLog(); return nil }
		h.reports("0 XID 48") // a fault during the check outdates the reset

		h.cfg.Boot, h.cfg.Check = "second", passes
		h.Set(2, failureField, "Yes")
		h.restart()
		h.reports("2 NEEDS_REPAIR, 0 PRESENT, 1 PRESENT")
	})
}

func TestLog_File(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Xid(1, 31) // before the inventory
		h.Xid(9, 79)
		h.reports("1 XID 31, " + allPresent)
		h.Record(strings.Repeat("x", 3*maxRecord) + "4,9,9,-;" + fatalText)
		h.Xid(2, 48)
		h.restart()
		h.reports("2 XID 48")
		put(t, h.Log, "4,1,1,-;NVRM: Xid (PCI:0000:1a:00): 7")
		h.reports("")
		put(t, h.Log, "4,1,1,-;"+fatalText+"\n")
		h.reports("0 XID 79")
		require.NoError(t, os.Remove(h.Log))
		h.reports("")
		put(t, h.Log, "4,1,1,-;NVRM: Xid (PCI:0000:1b:00): 79, gone\n")
		h.reports("1 XID 79")
	})
}

func TestLog_FIFOThatRepeatsTheBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		h.cfg.KernelLog = filepath.Join(h.Dir, "fifo")
		require.NoError(t, syscall.Mkfifo(h.cfg.KernelLog, 0o600))
		for xid := 11; xid <= 13; xid++ {
			h.restart()
			h.Xid(0, xid)
			put(t, h.cfg.KernelLog, readText(h.Log)+"\n")
			h.reports(fmt.Sprint("0 XID ", xid))
		}
	})
}

func TestLog_Overflows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, reads := polledHost(t), 0
		h.readLines(func(p []byte) (int, error) {
			switch reads++; {
			case reads == 1:
				return -1, syscall.EPIPE
			case reads == 2:
				return copy(p, "4,1,1,-;"+fatalText+"\n"), nil
			case reads < 1000:
				return copy(p, fmt.Sprintf("4,1,1,-;NVRM: Xid (PCI:%04x:00:00): 79,\n", reads)), nil
			}
			return -1, syscall.EAGAIN
		})
		require.Len(t, h.pollSoon, 1)
		require.LessOrEqual(t, len(h.unknown), maxCards+1)
		h.reports("0 XID 79")
	})
}

func TestHostOfOneJob_IgnoresThePast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Xid(0, 79)
		h.Set(0, pendingField, "Yes")
		h.cfg.Store = nil
		h.restart()
		h.reports("")
		h.Xid(1, 48)
		h.Set(1, pendingField, "Yes")
		h.reports("1 XID 48, 1 ADVISES_RESET")
	})
}

func TestRun_StoresOnlyWhatIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, r, stored := testConfig("0"), &recorder{commits: make(wakeup)}, make(chan []byte, 2)
		cfg.Store = func(text []byte) error { stored <- text; return nil }
		m := newMonitor(cfg)
		go m.Run(t.Context(), r)
		<-stored
		m.changed.send()
		time.Sleep(time.Hour) // virtual
		require.Empty(t, stored)
		close(r.commits)
		<-stored
	})
}

func TestOutsiders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pid = 1 << 23 // above those of real processes
		h := polledHost(t)
		h.cfg.Held, h.cfg.Processes = func() []string { return []string{"0"} }, func() []int { return []int{pid + 1} }
		h.Occupy(0, pid, "on a GPU of a rank")
		h.Occupy(1, pid+1, "of a rank")
		end := h.Occupy(2, pid+2, "/opt/a,\x1b[2Jb")
		h.Before("case $1 in *process_name*) echo " + fakegpu.UUID(1) + ", 7, the second line of a name, 1;; esac")
		h.reports("")
		require.Equal(t, "||a,?[2Jb (pid 8388610)", h.gpus[0].Outsider+"|"+h.gpus[1].Outsider+"|"+h.gpus[2].Outsider)
		require.False(t, h.gpus[2].Avoided)
		end()
		h.reports("")
		require.Empty(t, h.gpus[2].Outsider)
	})
}

func TestInventory_OneModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := polledHost(t)
		require.Equal(t, map[string]string{"gpu": "H100", "rack": "b"}, h.WithLabel(map[string]string{"rack": "b"}))
		require.Equal(t, "own", h.WithLabel(map[string]string{"gpu": "own"})["gpu"])
		require.Len(t, h.WithLabel(map[string]string{"full": strings.Repeat("x", 4090)}), 1)
		require.Equal(t, []string{"CUDA_DEVICE_ORDER=PCI_BUS_ID"}, h.Give(nil, []string{"1"}))
		require.Len(t, h.Give([]string{"CUDA_DEVICE_ORDER=FASTEST_FIRST"}, []string{"1"}), 1)
		require.Empty(t, h.Give(nil, nil))
	})
}

func TestInventory_KeepsThePositionOfALostGPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		device := filepath.Join(root, "sys/devices/pci0000:15", fakegpu.Address(1)+".0")
		link := filepath.Join(root, "sys/bus/pci/devices", filepath.Base(device))
		put(t, device+"/numa_node", "-1\n")
		require.NoError(t, os.MkdirAll(filepath.Dir(link), 0o755))
		require.NoError(t, os.Symlink("../../../devices/pci0000:15/"+filepath.Base(device), link))
		h.reports(allPresent)
		require.Nil(t, h.gpus[0].Locality)
		require.Equal(t, "0000/15", h.gpus[1].Locality.GetPciePath())

		require.NoError(t, os.Remove(link))
		require.Equal(t, "0000/15", h.Locality("1").GetPciePath())
	})
}

func TestInventory_SeveralModels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		h.Set(1, "name", "Tesla T4")
		h.reports("0 PRESENT, 1 PRESENT, 2 PRESENT")
		require.Equal(t, []string{"CUDA_DEVICE_ORDER=PCI_BUS_ID"}, h.Give([]string{"CUDA_DEVICE_ORDER=FASTEST_FIRST"}, []string{"0"}))
		require.Empty(t, h.WithLabel(nil))
	})
}

func TestOpen_WithTheDriverAlone(t *testing.T) {
	fake, cfg, r := fakegpu.New(t, 0), testConfig("0", "1"), &recorder{}
	root, cfg.KernelLog, cfg.Store = t.TempDir(), fake.Log, nil
	t.Setenv("PATH", "")
	for gpu, minor := range []int{0, 7, 3} {
		put(t, root+"/proc/driver/nvidia/gpus/"+fakegpu.Address(gpu)+".0/information",
			fmt.Sprintf("Model: \t NVIDIA L4\nGPU UUID: \t %s\nDevice Minor: \t %d\n", fakegpu.UUID(gpu), minor))
	}
	put(t, root+"/dev/nvidia3", "") // a container lacks the first GPU
	put(t, root+"/dev/nvidia7", "")
	m, err := Open(cfg)
	require.NoError(t, err)
	defer m.Close()
	m.Run(t.Context(), r)
	fake.Xid(1, 79)
	require.Eventually(t, func() bool { return r.take() == "0 XID 79" }, need.Patience, time.Millisecond)
	node, _ := m.Node("0")
	require.Equal(t, root+"/dev/nvidia7", node)
	require.Contains(t, m.Give([]string{"CUDA_VISIBLE_DEVICES=1"}, []string{"1"}), "CUDA_VISIBLE_DEVICES="+fakegpu.UUID(2))
}

func TestOpen_GoesOnWithoutAnAnswer(t *testing.T) {
	h := newHost(t)
	h.Before("until [ -e answer ]; do sleep 0.01; done")
	h.cfg.Wait, h.cfg.Store = 0, nil
	m, err := Open(h.cfg)
	require.NoError(t, err)
	defer m.Close()
	m.Run(t.Context(), &h.recorder)
	h.Xid(1, 79)
	m.CatchUp()
	put(t, h.Dir+"/answer", "")
	require.Eventually(t, func() bool { return h.take() == "1 XID 79" }, need.Patience, time.Millisecond)
}

func TestOpen_WithoutGPUs(t *testing.T) {
	newHost(t)
	m, err := Open(testConfig())
	require.NoError(t, err)
	require.Nil(t, m)
}

func TestAMD(t *testing.T) {
	h := newHost(t)
	dir := root + "/sys/devices/0000:c5:00.0/"
	for file, text := range map[string]string{
		"product_name": "AMD Instinct MI210\n", "gpu_busy_percent": "41\n", "mem_info_vram_used": "512\n", "ras/umc_err_count": "ue: 1\nce: 0\n",
	} {
		put(t, dir+file, text)
	}
	put(t, root+"/sys/class/drm/renderD129/dev", "")
	require.NoError(t, os.Symlink(dir, root+"/sys/class/drm/renderD129/device"))
	news := func() string { h.receive(readAMD([]string{"renderD129"}), false); return h.take() }
	require.Equal(t, "0 PRESENT", news())
	s, _ := h.Sample("0")
	require.Equal(t, Sample{s.At, 41, 512, Unknown}, s)
	require.Equal(t, "MI210", h.WithLabel(nil)["gpu"])
	require.Empty(t, h.Give(nil, []string{"0"}))
	put(t, dir+"ras/umc_err_count", "ue: 1\nce: 9\n")
	require.Empty(t, news())
	put(t, dir+"ras/umc_err_count", "ue: 2\nce: 9\n")
	require.Equal(t, "0 NEEDS_RESET", news())
	require.NoError(t, os.RemoveAll(dir))
	require.Equal(t, "0 LOST", news())
}

// The first inventory lets ranks start, so it waits for the first poll of a boot. If that hangs, an
// inventory without a remembered fault would let ranks start on its GPU.
func TestMonitor_AFaultDelaysAnEmptyInventory(t *testing.T) {
	for stored, wantsInventory := range map[kind]bool{sound: true, needsReset: false} {
		synctest.Test(t, func(t *testing.T) {
			m := newMonitor(testConfig("0"))
			m.state.Memories = map[string]memory{"GPU-a": {Faults: 1, Kind: stored}}
			untouched := []*musterv1.GPU{{}}
			cluster := &recorder{gpus: untouched}
			hasInventoryAfter := func(wait time.Duration) bool {
				<-time.After(wait)
				m.mu.Lock()
				defer m.mu.Unlock()
				return len(cluster.gpus) == 0
			}
			go m.Run(t.Context(), cluster)
			require.False(t, hasInventoryAfter(m.smi.timeout-time.Second))
			require.Equal(t, wantsInventory, hasInventoryAfter(time.Hour))
		})
	}
}
