package hardware

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// deviceFiles matches the files of NVIDIA's devices.
var deviceFiles = "/dev/nvidia[0-9]*"

// maxDevices is the number of devices that a host may offer.
const maxDevices = 1024

// Devices returns the GPUs in CUDA_VISIBLE_DEVICES or HIP_VISIBLE_DEVICES, or else all of NVIDIA's
// GPUs, or else AMD's. CUDA numbers them from 0, even in a container that has only /dev/nvidia2.
func Devices() []string {
	if listed, ok := os.LookupEnv(listingVariable()); ok {
		return visibleDevices(listed)
	}
	if devices := nvidiaDevices(); len(devices) > 0 {
		return devices
	}
	return amdDevices()
}

// listingVariable returns the variable that names the devices of this process. Without NVIDIA's
// GPUs, HIP's variable wins if it is set, unless it is empty and CUDA's is set too.
func listingVariable() string {
	hip, hasHIP := os.LookupEnv(hipVariable)
	_, hasCUDA := os.LookupEnv(cudaVariable)
	prefersHIP := hasHIP && (hip != "" || !hasCUDA)
	if prefersHIP && len(nvidiaDevices()) == 0 {
		return hipVariable
	}
	return cudaVariable
}

// DevicesWarning returns a warning if CUDA finds other devices in the listingVariable than a person
// would, as in "0-3". Otherwise it returns an empty text.
func DevicesWarning() string {
	name := listingVariable()
	listed := os.Getenv(name)
	visible := visibleDevices(listed)
	if slices.Equal(visible, ParseDevices(listed)) {
		return ""
	}
	return fmt.Sprintf("%s %.200q is read as %q, as CUDA does: it knows no ranges, stops at an invalid entry, "+
		"and sees no device if one is repeated", name, listed, strings.Join(visible, ","))
}

// visibleDevice matches an entry that CUDA accepts: a UUID, or any text that begins with a number.
const visibleDevice = `^(?:((?:GPU|MIG)-[\w/-]{1,100})$|\+?0*(\d{1,9})(?:\D|$))`

// visibleDevices reads CUDA_VISIBLE_DEVICES as CUDA does. The cluster accepts any result, so the
// variable cannot fail a job that needs no device.
func visibleDevices(listed string) (devices []string) {
	valid := regexp.MustCompile(visibleDevice)
	for entry := range strings.SplitSeq(listed, ",") {
		match := valid.FindStringSubmatch(strings.TrimSpace(entry))
		if match == nil || len(devices) == maxDevices {
			return devices
		}
		device := match[1] + match[2] // a UUID or a number; the other is empty
		if slices.Contains(devices, device) {
			return nil // CUDA sees no device if one is repeated
		}
		devices = append(devices, device)
	}
	return devices
}

// nvidiaDevices returns the devices of NVIDIA's driver.
func nvidiaDevices() []string {
	found, _ := filepath.Glob(deviceFiles)
	return numbered(len(found))
}

// numbered returns the names of a number of devices.
func numbered(count int) (devices []string) {
	for i := range count {
		devices = append(devices, strconv.Itoa(i))
	}
	return devices
}

// CheckDevices returns an error for a device number that NVIDIA's driver does not have. checked is
// false if a device is not a number, or if no driver has it: it may be of another maker.
func CheckDevices(devices []string) (checked bool, err error) {
	nvidia, amd := len(nvidiaDevices()), len(amdGPUs())
	if listed, ok := os.LookupEnv(rocrVariable); ok {
		amd = min(amd, len(visibleDevices(listed)))
	}
	checked = true
	for _, device := range devices {
		n, err := strconv.ParseUint(device, 10, 32)
		switch {
		case err != nil:
			checked = false
		case nvidia == 0:
			checked = checked && n < uint64(amd)
		case n >= uint64(nvidia):
			return false, fmt.Errorf("this machine has no device %d, only 0 to %d", n, nvidia-1)
		}
	}
	return checked, nil
}

// ParseDevices splits a list of any names, such as "0,1" or "g0,g1". As for CUDA, -1 ends it.
func ParseDevices(listed string) []string {
	var devices []string
	for device := range strings.SplitSeq(listed, ",") {
		device = strings.TrimSpace(device)
		if device == "-1" {
			break
		}
		if device != "" {
			devices = append(devices, device)
		}
	}
	return devices
}
