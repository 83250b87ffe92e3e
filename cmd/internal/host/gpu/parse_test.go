package gpu

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	fatalText   = "NVRM: Xid (PCI:0000:1a:00): 79, gone"
	verdictText = "NVRM: Xid (PCI:0000:1a:00): 154, GPU recovery action changed from 0x4 (Drain and Reset) to "
	linkText    = "4,1,2,-;NVRM: Xid (PCI:0000:1a:00): 149, "
	amdText     = "3,1,2,-;amdgpu 0000:4e:00.0: "
	soundLine   = "0, GPU-ab, 00000000:1A:00.0, NVIDIA L4, 37, 2, 23034, 0, No, No, None, [N/A], [N/A], [N/A]\n"
)

var records = map[string]string{
	"4,1,2,-;" + fatalText:                                        "KIND_XID 79 0000:1a:00",
	"3,1,2,-,caller=T9;NVRM: Xid (0000:C1:00): 31, fault":         "KIND_XID 31 0000:c1:00",
	"4,1,2,-;NVRM: Xid (PCI:0008:06:00 GPU-I:02 GPU-CI:01): 94,":  "KIND_XID 94 0008:06:00",
	"4,1,2,-;NVRM: GPU 0000:1a:00.0: GPU has fallen off the bus.": "KIND_XID 79 0000:1a:00",
	`4,1,2,-;NVRM: The NVIDIA GPU 0000:1a:00.0\x0aNVRM: (PCI ID: 10de:2330) installed in this system has\x0a` +
		"NVRM: fallen off the bus": "KIND_XID 79 0000:1a:00",

	"4,1,2,-;" + verdictText + "0x2 (Node Reboot Required)\n":               "KIND_NEEDS_REBOOT 154 0000:1a:00",
	"4,1,2,-;" + verdictText + "0x0 (None)":                                 "KIND_UNSPECIFIED 154 0000:1a:00",
	"4,1,2,-;" + verdictText + "0x9 (Novel)":                                "KIND_XID 154 0000:1a:00",
	"4,1,2,-;nvidia-nvswitch2: SXid (PCI:0000:07:00.0): 12020, Fatal, link": "KIND_SWITCH 12020 ",
	"4,1,2,-;NVRM: Xid (PCI:0000:1b:00): 13, name=\x1b[2J\xff;" + fatalText: "KIND_XID 13 0000:1b:00",

	"4,1,2,-;" + verdictText + "0x4 (Drain and Reset)":   "KIND_ADVISES_RESET 154 0000:1a:00",
	"4,1,2,-;" + verdictText + "0x3 (Drain P2P)":         "KIND_DRAINS_P2P 154 0000:1a:00",
	linkText + "NETIR_LINK_EVT  Fatal   XC0 i0 Link 03":  "KIND_NEEDS_RESET 149 0000:1a:00",
	linkText + "pid=7, name=a Fatal, NETIR Nonfatal XC0": "KIND_XID 149 0000:1a:00",

	amdText + "amdgpu: {1}uncorrectable hardware error(ERREVENT_ATHUB_INTERRUPT) detected!":     "KIND_NEEDS_RESET 0 0000:4e:00",
	amdText + "{2}socket: 0, die: 1, 3 new uncorrectable hardware errors detected in umc block": "KIND_NEEDS_RESET 0 0000:4e:00",
	amdText + "3 uncorrectable hardware errors detected in total in umc block":                  "",
	amdText + "0 uncorrectable hardware errors detected in umc block":                           "",
	amdText + "3 correctable hardware errors detected in umc block":                             "",
	amdText + "amdgpu:  Process GPU reset begin! pid 7":                                         "",
	amdText + "GPU reset begin!. Source:  1":                                                    "KIND_SELF_RESET 0 0000:4e:00",
	amdText + "amdgpu: GPU reset(2) succeeded!":                                                 "KIND_UNSPECIFIED 0 0000:4e:00",
	amdText + "amdgpu: GPU reset(2) failed":                                                     "KIND_NEEDS_REBOOT 0 0000:4e:00",
	amdText + "amdgpu: device lost from bus!":                                                   "KIND_LOST 0 0000:4e:00",

	"4,1,2,-;nvidia-nvswitch2: SXid (PCI:0000:07:00.0): 12028, Non-fatal, Fatal": "",
	"4,1,2,-;NVRM: Xid (PCI:0000:1a:00): 4294967375, overflows to 79":            "",
	"4,1,2,-;NVRM: Xid (PCI:0000:1a:00): 7":                                      "",
	"12,1,2,-;" + fatalText:                                                      "",
	"4,1,2,-;audit: name=4,1,2,-;" + fatalText:                                   "",
	" DEVICE=4,1,2,-;" + fatalText:                                               "",
	fatalText:                                                                    "",
}

func TestParseRecord(t *testing.T) {
	for line, want := range records {
		got := ""
		if r, ok := parseRecord(line); ok {
			got = fmt.Sprintf("%v %d %s", r.kind, r.xid, r.address)
		}
		require.Equal(t, want, got, line)
	}
}

func FuzzParseRecord(f *testing.F) {
	for line := range records {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if r, ok := parseRecord(text); ok {
			require.Equal(t, r.address, parseAddress(r.address))
			require.Equal(t, r.kind == switchFault, r.address == "")
		}
		// The name of a process has at most 15 bytes, and some records begin with it.
		for _, line := range []string{"12," + text, "6,1,2,-;audit: " + text, "6,1,2,-;" + text[:min(len(text), 15)] + "[7]: segfault " + text} {
			_, ok := parseRecord(line)
			require.False(t, ok, line)
		}
		r, _ := parseRecord("4,1,2,-;NVRM: Xid (PCI:0000:1b:00): 13, pid=7, name=" + text)
		require.Equal(t, []any{loggedXid, uint32(13), "0000:1b:00"}, []any{r.kind, r.xid, r.address})
	})
}

func TestParseAnswer(t *testing.T) {
	a := parseAnswer(soundLine+"1, [N/A], 00000000:1B:00.0, NVIDIA L4, [N/A], [Unknown Error], 1 MiB, N/A, [N/A], Yes, [N/A], [N/A], N/A, N/A\n",
		allFields)
	require.True(t, a.complete)
	require.Equal(t, identity{Address: "0000:1a:00", UUID: "GPU-ab", Model: "NVIDIA L4"}, a.readings[0].identity)
	require.Equal(t, Sample{Busy: 37, MemoryUsed: 2 << 20, MemoryTotal: 23034 << 20}, a.readings[0].Sample)
	require.Equal(t, Sample{Busy: Unknown, MemoryUsed: Unknown, MemoryTotal: 1 << 20}, a.readings[1].Sample)
	require.Equal(t, signs{listing: sound, failureField: needsRepair}, a.readings[1].signs)
	for cut := range len(soundLine) {
		require.False(t, parseAnswer(soundLine[:cut], allFields).complete, cut)
	}
}

func FuzzParseSMI(f *testing.F) {
	f.Add(soundLine, "Unable to determine the device handle for GPU0: 0000:1A:00.0: Unknown Error\n")
	f.Add(strings.ReplaceAll(soundLine, "No,", "Yes,"), "GPU-ab, 12, /bin/a,\x1bb, 5\n")
	f.Fuzz(func(t *testing.T, first, second string) {
		m := newMonitor(testConfig("0", "1", "GPU-a"))
		m.cluster = &recorder{}
		for _, out := range []string{first, second} {
			a := parseAnswer(out, allFields)
			for _, r := range a.readings {
				require.True(t, r.Busy <= 100 && min(r.Busy, r.MemoryUsed, r.MemoryTotal) >= Unknown)
				require.Equal(t, r.UUID+r.Model, strings.Map(printable, r.UUID+r.Model))
				m.learn(r.identity)
			}
			m.apply(a)
			require.LessOrEqual(t, len(m.state.Cards), maxCards)
			for _, p := range parseProcesses(out) {
				require.Regexp(t, `^[ -~]{0,40}$`, p.name)
			}
		}
	})
}

func TestShortModel(t *testing.T) {
	for model, want := range map[string]string{
		"NVIDIA H100 PCIe": "H100", "Tesla V100-SXM2-32GB": "V100", "NVIDIA GeForce RTX 4070 Ti": "RTX-4070-Ti",
		"AMD Instinct MI300X OAM": "MI300X", "NVIDIA": "",
	} {
		require.Equal(t, want, shortModel(model))
	}
}
