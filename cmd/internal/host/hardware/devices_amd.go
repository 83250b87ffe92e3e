package hardware

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// amdRoot is the directory that has sys and dev. Tests change it.
var amdRoot = "/"

// A GPU with at most integratedSIMDs SIMD units counts as integrated graphics, and is not offered.
// Otherwise a desktop would have only one slot for ranks.
const integratedSIMDs = 48

// amdDevices returns the GPUs that ROCm shows this process, as HIP numbers them.
func amdDevices() (devices []string) {
	if listed, ok := os.LookupEnv(rocrVariable); ok {
		return numbered(len(visibleDevices(listed)))
	}
	for i, gpu := range amdGPUs() {
		if gpu.simds > integratedSIMDs {
			devices = append(devices, strconv.Itoa(i))
		}
	}
	return devices
}

// AMDRenderNodes returns the names in /dev/dri of AMD's GPUs, as HIP numbers them. The list ends
// at the first entry of ROCR_VISIBLE_DEVICES that is a UUID or out of range.
func AMDRenderNodes() (nodes []string) {
	gpus := amdGPUs()
	visible := numbered(len(gpus))
	if listed, ok := os.LookupEnv(rocrVariable); ok {
		visible = visibleDevices(listed)
	}
	for _, device := range visible {
		i, err := strconv.Atoi(device)
		if err != nil || i >= len(gpus) {
			break
		}
		nodes = append(nodes, gpus[i].render)
	}
	return nodes
}

type amdGPU struct {
	simds  int    // number of SIMD units
	render string // name of its node
}

// amdGPUs returns each GPU of AMD's driver that this process may open.
// ROCm skips the others, too: the driver lists all GPUs of the machine, also in a container.
func amdGPUs() (gpus []amdGPU) {
	for node := 0; ; node++ {
		dir := filepath.Join(amdRoot, "sys/class/kfd/kfd/topology/nodes", strconv.Itoa(node))
		if _, err := os.Stat(dir); err != nil {
			return gpus
		}
		text, _ := os.ReadFile(filepath.Join(dir, "properties")) // a control group may deny it
		properties := map[string]string{}
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			properties[name] = value
		}
		count, _ := strconv.Atoi(properties["simd_count"]) // 0 for a processor
		if count == 0 {
			continue
		}
		render := "renderD" + properties["drm_render_minor"]
		if device, err := os.OpenFile(filepath.Join(amdRoot, "dev/dri", render), os.O_RDWR, 0); err == nil {
			_ = device.Close()
			gpus = append(gpus, amdGPU{count, render})
		}
	}
}
