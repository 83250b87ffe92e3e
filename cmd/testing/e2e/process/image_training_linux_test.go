package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// trainingInImage pauses after ten steps while the file hold exists.
const trainingInImage = `
import os, time, torch, torch.distributed as dist

dist.init_process_group("gloo")
torch.manual_seed(0)
model, first = torch.nn.Linear(4, 1), 0
if os.path.exists("saved"):
    model.load_state_dict(torch.load("saved"))
    first = 10
shared = torch.nn.parallel.DistributedDataParallel(model)
optimizer = torch.optim.SGD(shared.parameters(), lr=0.1)
for step in range(first, 20):
    if step == 10:
        if dist.get_rank() == 0 and not first:
            torch.save(model.state_dict(), "saved")
        print("attempt", os.environ["MUSTER_ATTEMPT"], "is process", os.getpid(), "from step", first, torch.__file__)
        while os.path.exists("hold"):
            time.sleep(0.05)
    torch.manual_seed(2 * step + dist.get_rank())
    x = torch.randn(8, 4)
    optimizer.zero_grad()
    (shared(x) - x.sum(1, keepdim=True)).square().mean().backward()
    optimizer.step()
print("weights", model.weight.tolist())
dist.destroy_process_group()
`

// hostLibc returns the parts of the C library that the packages of conda-forge expect.
func hostLibc(t *testing.T) []imagetest.Entry {
	entries := imagetest.Program(t, "bin/bash", "/bin/bash")
	for _, name := range []string{"m", "dl", "rt", "util", "pthread", "resolv"} {
		paths, _ := filepath.Glob("/lib/*-linux-gnu/lib" + name + ".so.?")
		for _, path := range paths {
			entries = append(entries, imagetest.FromHost(t, path[1:], path)...)
		}
	}
	return entries
}

func TestImage_PyTorchThroughAKilledRank(t *testing.T) {
	need.Long(t, "test-long")
	conda, registry := need.Conda(t, "torch"), imagetest.StartRegistry(t)
	registry.Setenv(t)
	files := imagetest.ZstdLayer(t, slices.Concat(hostLibc(t), imagetest.FromHost(t, "image", conda))...)
	image := registry.Push(t, "lab/torch:1", imagetest.Busybox(t, "torch", files))
	c := New(t, "--lease", "10s")
	c.patience = 10 * patience
	for _, name := range []string{"a", "b"} {
		startImageHost(t, c, name, "--slots", "1", "--image-dir", DiskDir(t))
	}
	const ranks = "--procs 2 --procs-per-host 1 --env GLOO_SOCKET_IFNAME=lo "
	w := newStandbyWorld(t, c, "train", map[string]string{"train.py": trainingInImage, "hold": ""})
	w.create(ranks + "--image " + image + " -- python3 train.py")
	w.pid(1)
	w.parked(1)
	w.restartsWarm(1)
	w.eventually("from step 10 /image/lib/", "logs", "train/1")

	const where = "import sys; print(sys.prefix)"
	require.Equal(t, "/image", c.must("exec", "train/1", "--", "python3", "-c", where))
	laptop := newLaptop(t, c)
	laptop.prints(t, fmt.Sprintf(`ssh train.muster "python3 -c '%s'"`, where), "/image")
	laptop.prints(t, "scp train.muster:/marker . && cat marker", "torch")
	require.NoError(t, os.Remove(filepath.Join(w.dir, "hold")))
	c.wait(t, 0, "train", "completed")

	plain := newStandbyWorld(t, c, "plain", map[string]string{"train.py": trainingInImage})
	plain.create(ranks + "-- " + conda + "/bin/python3 train.py")
	require.Equal(t, plain.eventually("weights .*\n", "logs", "plain/0"), w.eventually("weights .*\n", "logs", "train/0"))
}
