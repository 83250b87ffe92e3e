package statedir

import (
	"path/filepath"

	"muster/cmd/internal/host/machine"
)

const gpusFile = "gpus"

// GPUs returns what KeepGPUs has stored, or nothing. Both need a Dir with a path.
func (d *Dir) GPUs() []byte {
	text, _ := d.machine.ReadFile(filepath.Join(d.path, gpusFile))
	return text
}

// KeepGPUs stores what the next agent must know of the GPUs.
func (d *Dir) KeepGPUs(text []byte) error {
	return d.machine.WriteFile(filepath.Join(d.path, gpusFile), text, machine.Durable)
}
