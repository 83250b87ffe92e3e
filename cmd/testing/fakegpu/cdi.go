package fakegpu

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	cdi "tags.cncf.io/container-device-interface/specs-go"
)

const (
	// DriverVersion is what cuDriverGetVersion of the made-up libcuda returns.
	DriverVersion = 12080
	// DriverDir has the libraries in a container. No linker looks there by itself.
	DriverDir = "/opt/driver/lib"
	// Libcuda is the name of that library's file.
	Libcuda = "libcuda.so.570.1.2"
	// otherFiles brings the mounts to about the number that a real driver has.
	otherFiles = 56
)

// WriteDriver compiles a made-up driver into a directory, and adds a CDI file as nvidia-ctk writes
// it. hook is the path of nvidia-cdi-hook, which `make cdi-hook` builds.
func WriteDriver(dir, hook string) error {
	cc := exec.Command("cc", "-shared", "-fPIC", "-Wl,-soname,libcuda.so.1", "-o", filepath.Join(dir, Libcuda), "-x", "c", "-")
	cc.Stdin = strings.NewReader(fmt.Sprintf("int cuDriverGetVersion(int *v) { *v = %d; return 0; }", DriverVersion))
	if out, err := cc.CombinedOutput(); err != nil {
		return fmt.Errorf("compile libcuda: %w: %s", err, out)
	}
	mount := func(name, into string) *cdi.Mount {
		return &cdi.Mount{
			HostPath: filepath.Join(dir, name), ContainerPath: filepath.Join(into, name),
			Options: []string{"ro", "nosuid", "nodev", "rbind", "rprivate"},
		}
	}
	edits := cdi.ContainerEdits{
		Env:         []string{"NVIDIA_VISIBLE_DEVICES=void"},
		DeviceNodes: []*cdi.DeviceNode{{Path: "/dev/nvidiactl"}},
		Mounts:      []*cdi.Mount{mount(Libcuda, DriverDir)},
	}
	for i := range otherFiles {
		name := fmt.Sprintf("part%d.bin", i)
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			return err
		}
		edits.Mounts = append(edits.Mounts, mount(name, "/usr/share/nvidia"))
	}
	for _, args := range []string{
		"create-symlinks --link libcuda.so.1::" + DriverDir + "/libcuda.so",
		"enable-cuda-compat --host-driver-version=570.1.2",
		"update-ldcache --folder " + DriverDir,
		"disable-device-node-modification",
	} {
		edits.Hooks = append(edits.Hooks, &cdi.Hook{
			HookName: "createContainer", Path: hook, Args: strings.Fields("nvidia-cdi-hook " + args),
			Env: []string{"NVIDIA_CTK_DEBUG=false"},
		})
	}
	gpu := cdi.ContainerEdits{DeviceNodes: []*cdi.DeviceNode{{Path: "/dev/nvidia0"}}, AdditionalGIDs: []uint32{44}}
	text, _ := json.Marshal(cdi.Spec{ // cannot fail
		Version: "0.7.0", Kind: "nvidia.com/gpu", ContainerEdits: edits,
		Devices: []cdi.Device{{Name: "0", ContainerEdits: gpu}, {Name: "all", ContainerEdits: gpu}},
	})
	return os.WriteFile(filepath.Join(dir, "nvidia.json"), text, 0o644)
}
