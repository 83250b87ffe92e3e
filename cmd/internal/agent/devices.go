package agent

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

// Devices returns the devices of this machine: those that CUDA_VISIBLE_DEVICES names, else those of
// NVIDIA's driver. CUDA numbers them from 0, also in a container that has only /dev/nvidia2.
func Devices() []string {
	if listed, ok := os.LookupEnv(devicesVariable); ok {
		return visibleDevices(listed)
	}
	return installedDevices()
}

// DevicesWarning returns a sentence if CUDA_VISIBLE_DEVICES has other devices than it seems to.
func DevicesWarning() string {
	listed := os.Getenv(devicesVariable)
	visible := visibleDevices(listed)
	if slices.Equal(visible, ParseDevices(listed)) {
		return ""
	}
	return fmt.Sprintf("%s %.200q is read as %q, as CUDA does: it knows no ranges, stops at an invalid entry, and sees no device if one is "+
		"repeated", devicesVariable, listed, strings.Join(visible, ","))
}

// visibleDevice matches an entry that CUDA accepts: a UUID, or any text that begins with a number.
const visibleDevice = `^(?:((?:GPU|MIG)-[\w/-]{1,100})$|\+?0*(\d{1,9})(?:\D|$))`

// visibleDevices reads CUDA_VISIBLE_DEVICES as CUDA does. The cluster accepts any result, so the
// variable cannot fail a job that needs no device.
func visibleDevices(listed string) (devices []string) {
	valid := regexp.MustCompile(visibleDevice)
	for entry := range strings.SplitSeq(listed, ",") {
		m := valid.FindStringSubmatch(strings.TrimSpace(entry))
		switch {
		case m == nil || len(devices) == maxDevices:
			return devices
		case slices.Contains(devices, m[1]+m[2]):
			return nil
		}
		devices = append(devices, m[1]+m[2])
	}
	return devices
}

func installedDevices() (devices []string) {
	found, _ := filepath.Glob(deviceFiles)
	for i := range found {
		devices = append(devices, strconv.Itoa(i))
	}
	return devices
}

// CheckDevices returns an error for a device number that NVIDIA's driver does not have. checked is
// false if a device is not a number, or if the machine has no such driver.
func CheckDevices(devices []string) (checked bool, err error) {
	installed, checked := len(installedDevices()), true
	for _, device := range devices {
		switch n, err := strconv.ParseUint(device, 10, 32); {
		case err != nil || installed == 0:
			checked = false
		case n >= uint64(installed):
			return false, fmt.Errorf("this machine has no device %d, only 0 to %d", n, installed-1)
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
