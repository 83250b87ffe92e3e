package images

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	cdispecs "tags.cncf.io/container-device-interface/specs-go"

	"muster/cmd/internal/child/container"
)

// An image lacks the libraries of NVIDIA's driver, since they must match the kernel of the host. A
// file of the Container Device Interface (CDI) lists them, and the hooks that tell the linker.
//
// A container has all of /dev, so it needs none of the device nodes in that file. The agent limits
// a rank to its GPUs as it does without an image. AMD's GPUs need no CDI file.

const allGPUs, usualCDIFile = "nvidia.com/gpu=all", "/etc/cdi/nvidia.yaml"

// generateRemedy must get the file in use, if there is one: /var/run/cdi overrides /etc/cdi.
func generateRemedy(file string) string {
	return fmt.Sprintf("run 'nvidia-ctk cdi generate --output=%s' on the host", file)
}

// driver has the mounts, hooks and variables that bring NVIDIA's driver into a container.
type driver struct {
	binds []container.Bind
	hooks []specs.Hook
	env   []string
}

// readDriver reads the CDI files. It caches nothing, since an upgrade of the driver changes them.
func (l *Local) readDriver() (driver, error) {
	dirs := l.CDIDirs
	if dirs == nil {
		dirs = cdi.DefaultSpecDirs
	}
	files, _ := cdi.NewCache(cdi.WithSpecDirs(dirs...), cdi.WithAutoRefresh(false)) // it never fails
	device := files.GetDevice(allGPUs)
	if device != nil {
		return driverOf(device.GetSpec().GetPath(), device.GetSpec().ContainerEdits, device.ContainerEdits)
	}
	if !l.NVIDIA {
		return driver{}, nil
	}
	if damaged := files.GetErrors(); len(damaged) > 0 {
		first := slices.Min(slices.Collect(maps.Keys(damaged)))
		return driver{}, fmt.Errorf("cannot use the CDI file %s: %.300q; delete it, and %s",
			first, errors.Join(damaged[first]...), generateRemedy(usualCDIFile))
	}
	return driver{}, fmt.Errorf("no CDI file in %s describes NVIDIA's driver; install nvidia-container-toolkit-base, and %s",
		strings.Join(dirs, " or "), generateRemedy(usualCDIFile))
}

// driverOf applies CDI edits to an empty container spec, and returns what they have added.
func driverOf(file string, all ...cdispecs.ContainerEdits) (d driver, _ error) {
	spec := specs.Spec{Process: &specs.Process{}, Hooks: &specs.Hooks{}}
	for _, edits := range all {
		edits.DeviceNodes = nil // the library would fail on the node of a lost GPU
		if err := (&cdi.ContainerEdits{ContainerEdits: &edits}).Apply(&spec); err != nil {
			return d, fmt.Errorf("cannot use the CDI file of the driver: %w; %s", err, generateRemedy(file))
		}
	}
	for _, m := range spec.Mounts {
		if !exists(m.Source) {
			return d, fmt.Errorf("the CDI file of the driver names %s, which is gone; %s", m.Source, generateRemedy(file))
		}
		d.binds = append(d.binds, container.Bind{
			Source: m.Source, Target: m.Destination, ReadOnly: slices.Contains(m.Options, "ro"),
			Remedy: "let all users read the files of the driver",
		})
	}
	d.hooks = spec.Hooks.CreateContainer
	d.env = spec.Process.Env
	return d, nil
}
