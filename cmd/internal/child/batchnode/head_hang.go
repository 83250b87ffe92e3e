package batchnode

import (
	"strings"
)

// A hang that the cluster only reports leaves one line in the file with the script's standard
// error. If the cluster ends the attempt instead, the line about that stop has the finding.
//
// One hang can get two verdicts: before PyTorch's timeout, and at the limit of --hang-after. They
// name the same ranks and collective, but differ in how long those have waited. The lines of code
// that follow may differ too, if a rank is in a loop.

// receiveHang passes a finding on to the head. It drops a repetition, as by a new agent.
func (n *node) receiveHang(finding string) {
	hang := identityOfHang(finding)
	if hang == n.lastHang {
		return
	}
	n.lastHang = hang
	select {
	case n.hangs <- finding:
	default: // the script has ended
	}
}

func (h *head) noteHang(finding string) {
	h.output.notef("warning: job %s hangs: %s", h.cfg.JobID, strings.Join(strings.Fields(finding), " "))
}
