package parse

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// ZoneWarning returns a warning if the local time zone is UTC only because TZ is not understood.
// Package time looks for a zone file of that name, and silently falls back to UTC, also for a POSIX
// rule such as JST-9. This is not an error, since jobs inherit the variable and must keep running.
func ZoneWarning() string {
	name := strings.TrimPrefix(os.Getenv("TZ"), ":")
	meansUTCWithoutFile := slices.Contains([]string{"", "UTC", "UTC0", "Etc/UTC", "GMT", "GMT0", "/etc/localtime"}, name)
	if meansUTCWithoutFile || time.Local.String() != "UTC" {
		return ""
	}
	return fmt.Sprintf("TZ=%.80q is not understood, so local times are in UTC; set it to an installed zone, such as Asia/Tokyo", name)
}
