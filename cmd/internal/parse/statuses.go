package parse

import (
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// Statuses parses the words of --status.
func Statuses(words []string) (statuses []musterv1.Status, _ error) {
	for _, word := range words {
		status := musterv1.Status_value["STATUS_"+strings.ToUpper(strings.ReplaceAll(word, "-", "_"))]
		if status == 0 {
			return nil, Usagef("--status %q: give awaiting-creation, pending, starting, live, unhealthy, restarting, stopping, "+
				"completed, failed or stopped", word)
		}
		statuses = append(statuses, musterv1.Status(status))
	}
	return statuses, nil
}
