package browser

import (
	"strings"
	"testing"

	"muster/cmd/testing/fakegpu"
)

// idleJobs has what no test can wait for.
const idleJobs = `() => ({ jobs: [["CANNOT_START", 0], ["IDLE", 2], ["HUNG", 2], ["IDLE", 8]].map(([kind, gpus], i) => ({
	job: "j" + i, generation: String(i), status: "STATUS_LIVE", ranks: 1, gpus,
	trouble: { kind: "KIND_" + kind, gpus, text: "<u>for 42m</u>" },
})) })`

// TestGPUs is not parallel, since its agent inherits the PATH.
func TestGPUs(t *testing.T) {
	axe, gpus := readAxe(t), fakegpu.New(t, 2)
	t.Setenv("PATH", strings.TrimPrefix(gpus.Path(), "PATH="))
	gpus.Set(0, "utilization.gpu", "90")
	play(t, func(s *stage) {
		s.host("gpu-a", 2, gpus.Flags()...)
		s.muster("world create train --procs 1 --gpus 1 -- sleep 1000")
		s.muster("team set vision --stop-idle-after 2h")
		p := s.enter(axe, answering("ListJobs", 200, idleJobs))
		p.see(".needy:first-child", "j3Idle GPUs", "8 GPUs<u>for 42m</u>")
		p.until(`[...document.querySelectorAll(".jobs a")].map(a => a.text).join() === "j3,j2,j1,j0"`)
		p.accessible("idle")
		p.visit("#/w/train/0")
		p.see(".rank", "GPUs busy90%", "GPU memory")
		p.visit("#/usage")
		p.see(".users", "GPUs busy", "90%")
		p.visit("#/queue")
		p.see(".grid", "Idle jobs stop after", "2h")

		gpus.Xid(1, 48)
		p.visit("#/hosts?trouble=yes")
		p.see(".hosts", "1 GPU out", "GPU 1 is out: Xid 48")
		p.click(".hosts a", "gpu-a")
		p.see(".item", "H100", "is out since")
		p.accessible("out")
		p.keep("out")
		p.act("Return GPU 1", "muster uncordon gpu-a --gpu 1")
		p.see("h1", "Alive")
		s.muster("drain gpu-a --by 4h30m")
		p.see("h1", "Drains in 4h")
		s.muster("drain gpu-a --by 4h30m --backfill --reason firmware")
		p.visit("#/hosts")
		p.see(".hosts td:nth-child(2)", "Backfill, drains in 4h", "firmware")
		p.see(".hosts td:nth-child(5)", "train (")
		p.see(".hosts", "Memory requested", "Memory used")
	})
}
