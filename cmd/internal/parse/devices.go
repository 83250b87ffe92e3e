package parse

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxDevices is the number of devices that a host may offer.
const maxDevices = 1024

// deviceRange matches a device number or a range, with PyTorch's optional prefix: 3, 0-3 or cuda:3.
var deviceRange = lazily(`^(?i:cuda:)?(\d{1,9})(?:-(\d{1,9}))?$`)

// ReadDevices is the Reader of the devices that a host offers. Their clean form is auto, none, or
// names with commas between them. A name may be any word, since not all devices are NVIDIA's.
func ReadDevices(text string) (clean, warning string, err error) {
	written := Items(text)
	distinct := slices.Compact(slices.Sorted(slices.Values(written)))
	if len(distinct) < len(written) {
		return text, "", nil // A duplicate may be a typo. Keep it, so that the cluster refuses the list.
	}
	var devices []string
	switch Word(text) {
	case "auto", "all":
		devices = []string{"auto"}
	case "none", "no", "off", "false":
		devices = []string{"none"}
	default:
		devices, err = expandDevices(text)
		if err != nil {
			return text, fmt.Sprintf("is read literally, without expanding ranges: %v", err), nil // as earlier releases did
		}
	}
	clean = strings.Join(devices, ",")
	if !slices.Equal(devices, written) {
		warning = fmt.Sprintf("is read as %q", clean)
	}
	return clean, warning, nil
}

// expandDevices returns the devices of a list with ranges, each once.
func expandDevices(list string) (devices []string, err error) {
	for _, item := range rangeItems(list) {
		for _, name := range expandDeviceRange(item) {
			if !slices.Contains(devices, name) {
				devices = append(devices, name)
			}
		}
		if len(devices) > maxDevices {
			return nil, fmt.Errorf("a host has at most %d devices", maxDevices)
		}
	}
	return devices, nil
}

// expandDeviceRange returns the devices of one item, in ascending order. It cuts a long range off
// after maxDevices+1 names, which suffice for the caller to refuse it.
func expandDeviceRange(item string) (names []string) {
	m := deviceRange().FindStringSubmatch(item)
	if m == nil {
		return []string{item}
	}
	first, _ := strconv.Atoi(m[1])
	last, err := strconv.Atoi(m[2])
	if err != nil { // The item is a single number.
		last = first
	}
	for n := min(first, last); n <= max(first, last) && len(names) <= maxDevices; n++ {
		names = append(names, strconv.Itoa(n))
	}
	return names
}
