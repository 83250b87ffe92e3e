package render

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// withGPUs adds the GPUs that are out, that a process from outside holds, or that MIG has split, to
// a host's reason. GPUs with the same trouble share a sentence.
func withGPUs(reason string, h *musterv1.HostView, now *musterv1.HostsResponse) string {
	var texts []string
	devices := map[string][]string{}
	for _, g := range h.GetGpus() {
		for _, text := range []string{gpuTrouble(g, h, now), textIf(g.GetGpu().GetSplit(), splitText)} {
			if text == "" {
				continue
			}
			devices[text] = append(devices[text], g.GetGpu().GetDevice())
			if !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
		}
	}
	for i, text := range texts {
		if len(devices[text]) == 1 {
			texts[i] = "GPU " + devices[text][0] + " is " + text
		} else {
			texts[i] = "GPUs " + strings.Join(devices[text], ",") + " are " + text
		}
	}
	if reason != "" {
		texts = slices.Insert(texts, 0, reason)
	}
	return strings.Join(texts, "; ")
}

const splitText = "split by MIG, but offered whole; " +
	"to offer the instances, give their UUIDs from 'nvidia-smi -L' to --devices of 'muster host'"

// gpuTrouble continues a sentence such as "GPU 3 is". It is empty for a GPU without trouble.
func gpuTrouble(g *musterv1.GPUState, h *musterv1.HostView, now *musterv1.HostsResponse) string {
	kind := g.GetOut().GetKind()
	isAdvice := kind == musterv1.GPUNews_KIND_ADVISES_RESET || kind == musterv1.GPUNews_KIND_DRAINS_P2P
	isUsed := slices.Contains(h.GetUsedDevices(), g.GetGpu().GetDevice())
	hasNoDriver := g.GetGpu().GetDriver() != musterv1.GPU_DRIVER_UNSPECIFIED
	isClosed := hasNoDriver || slices.ContainsFunc(h.GetGpus(), (*musterv1.GPUState).GetClosesHost)
	switch outsider := g.GetGpu().GetOutsider(); {
	case isAdvice && isUsed:
		return "in use until its job ends, and then out: " + g.WhyOut
	case g.GetOut() != nil:
		what, remedy, _ := strings.Cut(g.WhyOut, "; ")
		age := agoText(now.GetNowUnixMs(), g.Out.AtUnixMs, now.GetClockNs()-g.Out.AtNs)
		return fmt.Sprintf("out: %s, %s ago; %s", what, age, remedy)
	case g.GetCordon() != nil:
		return strings.TrimSuffix("out: "+g.WhyOut+" (by "+g.Cordon.Caller+")", " (by )")
	case isClosed:
		return "closed to new ranks: " + g.WhyOut
	case g.GetWhyOut() != "":
		return "out: held by " + outsider + " from outside Muster"
	case outsider != "":
		return "held by " + outsider + " from outside Muster"
	}
	return ""
}

// gpusOutText continues the count of a host's devices.
func gpusOutText(h *musterv1.HostView) string {
	if n := fsm.RoomOut(&musterv1.HostRecord{Gpus: h.GetGpus()}, h.GetSpec().GetDevices()).GPUs; n > 0 {
		return fmt.Sprintf(" (%d out)", n)
	}
	return ""
}

// gpuCauseSentence is CauseSentence for a cause with the fault of a GPU.
func gpuCauseSentence(c *musterv1.Cause) string {
	i := strings.LastIndex(c.Text, fsm.GPUCauseSeparator+"GPU ")
	if i < 0 {
		return OneLine(c.Text)
	}
	withoutGPU := &musterv1.Cause{Rank: c.Rank, Machine: c.Machine, Exit: c.Exit, Text: c.Text[:i]}
	return CauseSentence(withoutGPU) + OneLine(c.Text[i:])
}

// earlierSentence is CauseSentence for trouble that a world has outlived.
func earlierSentence(c *musterv1.Cause) string {
	if c.GetGpu() != nil && c.Fault == musterv1.Cause_FAULT_HOST {
		return CauseSentence(c) + "; no restart was used"
	}
	return CauseSentence(c)
}
