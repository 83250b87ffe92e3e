package keeper

import "strings"

// ForBatchScript rewords the advice in a keeper's failure for the output file of a batch script. A
// reason that quotes the last line of an exited program stays as it is.
func ForBatchScript(reason string) string {
	if strings.Contains(reason, "exited with code") || strings.Contains(reason, "was ended by") {
		return reason
	}
	reason = strings.Replace(reason, "raise --memory", "raise --mem", 1)
	return strings.Replace(reason, "raise --max-processes", "raise '#MUSTER --max-processes'", 1)
}
