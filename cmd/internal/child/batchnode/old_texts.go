package batchnode

import (
	"regexp"
	"strings"
)

// isAtTimeLimit reports whether the job is stopped because of its time limit.
func (h *head) isAtTimeLimit(reason string) bool {
	if known := h.atTimeLimit.Load(); known != nil {
		return *known
	}
	// Older agents and rules give only the text. The part after a colon may come from a user or a
	// program. A job that "asked for a fresh time limit" is requeued, and has not reached its limit.
	ofCluster, _, _ := strings.Cut(reason, ": ")
	return strings.Contains(ofCluster, "time limit") && !strings.Contains(ofCluster, "fresh")
}

// identityOfHang returns the part of a finding that stays while its hang lasts.
func identityOfHang(finding string) string {
	changing := regexp.MustCompile(` waited (in it )?for .*| for \d[\d.hms]*`)
	return changing.ReplaceAllString(finding, "")
}
