package statedir

import (
	"path/filepath"

	"muster/cmd/internal/host/machine"
)

const gpusFile = "gpus"

// GPUs returns the text that KeepGPUs has stored, or nothing. Both methods need a Dir with a path.
func (d *Dir) GPUs() []byte {
	text, _ := d.machine.ReadFile(filepath.Join(d.path, gpusFile))
	return text
}

// KeepGPUs durably stores the GPU faults that the next agent must remember.
func (d *Dir) KeepGPUs(text []byte) error {
	return d.machine.WriteFile(filepath.Join(d.path, gpusFile), text, machine.Durable)
}
