package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// gpuClass is what a fault means. The classes from needsReset on take the GPU out.
type gpuClass int

const (
	unknownXid gpuClass = iota
	harmlessXid
	ofApplication
	needsReset
	needsReboot
	needsRepair // only an operator returns the GPU
)

// gpuClassNames are the names of the classes in the setting xid-classes.
var gpuClassNames = []string{"unknown", "ignore", "application", "reset", "reboot", "repair"}

const xidClassesSetting = "xid-classes"

// gpuSymptom is a class, and the rest of a sentence about a GPU.
type gpuSymptom struct {
	class gpuClass
	text  string
}

// xids follows NVIDIA's catalogue. Apply reads it, so a change needs a gate.
var xids = []struct {
	gpuSymptom
	numbers []uint32
}{
	// An agent reports the verdict in Xid 154 by its kind.
	{gpuSymptom{harmlessXid, "has reported an error"}, []uint32{63, 92, 154}},
	{gpuSymptom{ofApplication, "has reported an error of the program"}, []uint32{8, 11, 13, 25, 32, 43, 45, 68, 69}},
	{gpuSymptom{ofApplication, "has reported a bad memory access"}, []uint32{31}},
	{gpuSymptom{ofApplication, "has contained a memory error"}, []uint32{94}},
	{gpuSymptom{ofApplication, "has timed out in a context switch"}, []uint32{109}},
	{gpuSymptom{needsReset, "has a memory error"}, []uint32{48, 64, 95, 140}},
	{gpuSymptom{needsReset, "has an error in its firmware"}, []uint32{62, 119, 120}},
	{gpuSymptom{needsReset, "has failed"}, []uint32{46, 110, 136, 143, 155, 156, 158}},
	{gpuSymptom{needsReboot, "lacks power"}, []uint32{54}},
	{gpuSymptom{needsReboot, "has an NVLink error"}, []uint32{74}},
	{gpuSymptom{needsReboot, "has fallen off the bus"}, []uint32{79}},
}

// otherSymptoms are the faults that are no Xids.
var otherSymptoms = map[musterv1.GPUNews_Kind]gpuSymptom{
	musterv1.GPUNews_KIND_SWITCH:       {needsReboot, "has lost its NVSwitch"},
	musterv1.GPUNews_KIND_NEEDS_RESET:  {needsReset, "needs a reset"},
	musterv1.GPUNews_KIND_NEEDS_REBOOT: {needsReboot, "needs a reboot"},
	musterv1.GPUNews_KIND_NEEDS_REPAIR: {needsRepair, "is damaged"},
	musterv1.GPUNews_KIND_LOST:         {needsReboot, "has vanished"},
}

// parseXidClasses parses the setting xid-classes.
func parseXidClasses(list string) (map[uint32]gpuClass, error) {
	const maxBytes = 512
	if len(list) > maxBytes {
		return nil, fmt.Errorf("%s has %d bytes: at most %d", xidClassesSetting, len(list), maxBytes)
	}
	classes := map[uint32]gpuClass{}
	for item := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		number, name, _ := strings.Cut(item, "=")
		xid, err := strconv.ParseUint(number, 10, 32)
		class := slices.Index(gpuClassNames, name)
		if _, twice := classes[uint32(xid)]; err != nil || class < 0 || twice {
			return nil, fmt.Errorf("%s %+.80q: name each Xid once, as in 109=reset,74=application; the classes are %s",
				xidClassesSetting, item, strings.Join(gpuClassNames, ", "))
		}
		classes[uint32(xid)] = gpuClass(class)
	}
	return classes, nil
}

func builtInSymptom(f *musterv1.GPUFault) gpuSymptom {
	if symptom, ok := otherSymptoms[f.Kind]; ok {
		return symptom
	}
	for _, row := range xids {
		if slices.Contains(row.numbers, f.Xid) {
			return row.gpuSymptom
		}
	}
	return gpuSymptom{unknownXid, "has reported an error"}
}

func (s *State) classOf(f *musterv1.GPUFault) gpuClass {
	chosen, _ := parseXidClasses(s.core.Settings.GetXidClasses())
	if class, ok := chosen[f.Xid]; ok && f.Kind == musterv1.GPUNews_KIND_XID {
		return class
	}
	return builtInSymptom(f).class
}

// xidName returns, for example, "Xid 79"; empty for a fault without a number.
func xidName(f *musterv1.GPUFault) string {
	switch {
	case f.Xid == 0:
		return ""
	case f.Kind == musterv1.GPUNews_KIND_SWITCH:
		return fmt.Sprintf("SXid %d", f.Xid)
	}
	return fmt.Sprintf("Xid %d", f.Xid)
}

// DescribeGPUFault returns a sentence such as "GPU 3 of gpu01 has fallen off the bus (Xid 79)".
func DescribeGPUFault(host string, f *musterv1.GPUFault) string {
	return strings.TrimSuffix(fmt.Sprintf("GPU %s of %s %s (%s)", f.Device, host, builtInSymptom(f).text, xidName(f)), " ()")
}
