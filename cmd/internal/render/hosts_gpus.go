package render

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// appendGPUTroubles extends a host's reason by the GPUs that are out of service ("out"), closed to
// new ranks, held by a process outside Muster, or split by NVIDIA's Multi-Instance GPU (MIG). GPUs
// with the same trouble share a sentence. answer supplies the current time.
func appendGPUTroubles(reason string, h *musterv1.HostView, answer *musterv1.HostsResponse) string {
	var texts []string
	devices := map[string][]string{}
	for _, g := range h.GetGpus() {
		for _, text := range []string{gpuTrouble(g, h, answer), textIf(g.GetGpu().GetSplit(), splitText)} {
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
func gpuTrouble(g *musterv1.GPUState, h *musterv1.HostView, answer *musterv1.HostsResponse) string {
	kind := g.GetOut().GetKind()
	waitsForJob := kind == musterv1.GPUNews_KIND_ADVISES_RESET || kind == musterv1.GPUNews_KIND_DRAINS_P2P
	isUsed := slices.Contains(h.GetUsedDevices(), g.GetGpu().GetDevice())
	hasDriverFault := g.GetGpu().GetDriver() != musterv1.GPU_DRIVER_UNSPECIFIED
	isClosed := hasDriverFault || slices.ContainsFunc(h.GetGpus(), (*musterv1.GPUState).GetClosesHost)
	switch outsider := g.GetGpu().GetOutsider(); {
	case waitsForJob && isUsed:
		return "in use until its job ends, and then out of service: " + g.WhyOut
	case g.GetOut() != nil:
		what, remedy, _ := strings.Cut(g.WhyOut, "; ") // WhyOut has the form "fault; remedy".
		age := agoText(answer.GetNowUnixMs(), g.Out.AtUnixMs, answer.GetClockNs()-g.Out.AtNs)
		return fmt.Sprintf("out: %s, %s ago; %s", what, age, remedy)
	case g.GetCordon() != nil:
		// If the caller is unknown, TrimSuffix removes the empty "(by )".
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

// gpusOutText returns a suffix such as " (2 out)" for a host's GPU count, or "" if no GPU is out.
func gpusOutText(h *musterv1.HostView) string {
	if n := fsm.RoomOut(&musterv1.HostRecord{Gpus: h.GetGpus()}, h.GetSpec().GetDevices()).GPUs; n > 0 {
		return fmt.Sprintf(" (%d out)", n)
	}
	return ""
}

// earlierSentence describes a failure that a world has survived. For a GPU fault that was blamed on
// the host, it adds that the world's budget of restarts was not charged.
func earlierSentence(c *musterv1.Cause) string {
	if c.GetGpu() != nil && c.Fault == musterv1.Cause_FAULT_HOST {
		return CauseSentence(c) + "; no restart was used"
	}
	return CauseSentence(c)
}
