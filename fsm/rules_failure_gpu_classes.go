package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file has the class and the description of each fault of a GPU. The class decides whether a
// fault is fatal (rules_failure_gpu_faults.go), and names its remedy. Advice and a missing driver
// have fatal classes too, but let running ranks go on (rules_failure_gpu_driver.go).
//
// The setting xid-classes overrides the class of an Xid. For example, Xid 109 is an error of the
// program, but with "109=reset" it takes its GPU out. The setting changes no diagnosis, except one
// that stands for a fatal Xid of NVLink (isFatalLinkXid).

// gpuClass is what a fault means. The classes from needsReset on are fatal.
type gpuClass int

const (
	unknownXid     gpuClass = iota // leads only to events
	harmlessXid                    // is ignored
	applicationXid                 // is an error of the program, and leaves the GPU usable
	needsReset
	needsReboot
	needsRepair // only an operator returns the GPU
)

// classOfGPUFault returns the class of a fault. The setting xid-classes overrides the built-in
// class of an Xid, but not that of any other fault.
func (s *State) classOfGPUFault(f *musterv1.GPUFault) gpuClass {
	overrides, _ := parseXidClasses(s.core.Settings.GetXidClasses()) // checked when it was set
	isXid := f.Kind == musterv1.GPUNews_KIND_XID || (isFatalLinkXid(f) && s.follows(gravestVerdictStands))
	if class, ok := overrides[f.Xid]; ok && isXid {
		return class
	}
	return builtInSymptom(f).class
}

// isFatalLinkXid reports whether a fault is one of NVLink's Xids 144 to 150, whose record calls it
// fatal. The number alone does not show that, so the agent reports it as the request for a reset.
func isFatalLinkXid(f *musterv1.GPUFault) bool {
	return f.Kind == musterv1.GPUNews_KIND_NEEDS_RESET && 144 <= f.Xid && f.Xid <= 150
}

// isDriverDiagnosis reports whether a fault is the driver's statement that the GPU is unusable,
// whatever has caused that.
func isDriverDiagnosis(f *musterv1.GPUFault) bool {
	return f.Kind != musterv1.GPUNews_KIND_XID && f.Kind != musterv1.GPUNews_KIND_SWITCH
}

// xidClassesSetting is the name of the setting that moves Xids to other classes.
const xidClassesSetting = "xid-classes"

// gpuClassNames has the name of each gpuClass in that setting, in the order of their values.
var gpuClassNames = []string{"unknown", "ignore", "application", "reset", "reboot", "repair"}

// parseXidClasses parses the setting xid-classes, which is a list like "109=reset,74=application".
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
		_, isRepeated := classes[uint32(xid)]
		if err != nil || class < 0 || isRepeated {
			return nil, fmt.Errorf("%s %+.80q: name each Xid once, as in 109=reset,74=application; the classes are %s",
				xidClassesSetting, item, strings.Join(gpuClassNames, ", "))
		}
		classes[uint32(xid)] = gpuClass(class)
	}
	return classes, nil
}

// gpuSymptom is the built-in class of a fault, and its description.
type gpuSymptom struct {
	class gpuClass
	text  string // continues a sentence whose subject is the GPU
}

// builtInSymptom looks a fault up in the two tables below, without regard to the setting.
func builtInSymptom(f *musterv1.GPUFault) gpuSymptom {
	if symptom, ok := otherSymptoms[f.Kind]; ok {
		return symptom
	}
	for _, row := range xidSymptoms {
		if slices.Contains(row.numbers, f.Xid) {
			return row.gpuSymptom
		}
	}
	return gpuSymptom{unknownXid, "has reported an error"}
}

// xidSymptoms follows NVIDIA's catalogue of Xids. Apply reads it, so a change needs a gate.
var xidSymptoms = []struct {
	gpuSymptom
	numbers []uint32
}{
	// Xid 154 carries a diagnosis, which the agent reports as news of the matching kind.
	{gpuSymptom{harmlessXid, "has reported an error"}, []uint32{63, 92, 154}},
	{gpuSymptom{applicationXid, "has reported an error of the program"}, []uint32{8, 11, 13, 25, 32, 43, 45, 68, 69}},
	{gpuSymptom{applicationXid, "has reported a bad memory access"}, []uint32{31}},
	{gpuSymptom{applicationXid, "has contained a memory error"}, []uint32{94}},
	{gpuSymptom{applicationXid, "has timed out in a context switch"}, []uint32{109}},
	{gpuSymptom{needsReset, "has a memory error"}, []uint32{48, 64, 95, 140}},
	{gpuSymptom{needsReset, "has an error in its firmware"}, []uint32{62, 119, 120}},
	{gpuSymptom{needsReset, "has failed"}, []uint32{46, 110, 136, 143, 155, 156, 158}},
	{gpuSymptom{needsReboot, "lacks power"}, []uint32{54}},
	{gpuSymptom{needsReboot, "has an NVLink error"}, []uint32{74}},
	{gpuSymptom{needsReboot, "has fallen off the bus"}, []uint32{79}},
}

// otherSymptoms has the faults that are not Xids: the failure of a switch, the diagnoses, and what
// rules_failure_gpu_driver.go handles.
var otherSymptoms = map[musterv1.GPUNews_Kind]gpuSymptom{
	musterv1.GPUNews_KIND_SWITCH:       {needsReboot, "has lost its NVSwitch"},
	musterv1.GPUNews_KIND_NEEDS_RESET:  {needsReset, "needs a reset"},
	musterv1.GPUNews_KIND_NEEDS_REBOOT: {needsReboot, "needs a reboot"},
	musterv1.GPUNews_KIND_NEEDS_REPAIR: {needsRepair, "is damaged"},
	musterv1.GPUNews_KIND_LOST:         {needsReboot, "has vanished"},

	musterv1.GPUNews_KIND_ADVISES_RESET: {needsReset, "is due for a reset"},
	musterv1.GPUNews_KIND_DRAINS_P2P:    {needsReset, "must end its traffic with other GPUs"},
	musterv1.GPUNews_KIND_NO_DRIVER:     {needsReboot, "has no working driver"},
	musterv1.GPUNews_KIND_SELF_RESET:    {applicationXid, "was reset by its driver"},
}

// DescribeGPUFault returns a sentence such as "GPU 3 of gpu01 has fallen off the bus (Xid 79)".
func DescribeGPUFault(host string, f *musterv1.GPUFault) string {
	text := fmt.Sprintf("GPU %s of %s %s (%s)", f.Device, host, builtInSymptom(f).text, xidName(f))
	return strings.TrimSuffix(text, " ()") // for a fault without a number
}

// xidName returns a text such as "Xid 79"; empty for a fault without a number.
func xidName(f *musterv1.GPUFault) string {
	switch {
	case f.Xid == 0:
		return ""
	case f.Kind == musterv1.GPUNews_KIND_SWITCH:
		return fmt.Sprintf("SXid %d", f.Xid)
	}
	return fmt.Sprintf("Xid %d", f.Xid)
}
