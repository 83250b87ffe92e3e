package slurm

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

var errTime = errors.New("give MINUTES, M:S, H:M:S, DAYS-H, DAYS-H:M or DAYS-H:M:S")

// ParseTime reads a time limit, and rounds it up to minutes. 0 means no limit.
func ParseTime(text string) (time.Duration, error) {
	if slices.Contains([]string{"-1", "INFINITE", "UNLIMITED"}, strings.ToUpper(text)) {
		return 0, nil
	}
	if !regexp.MustCompile(`^(\d{1,4}-)?\d{1,6}(:\d{1,6}){0,2}$`).MatchString(text) {
		return 0, errTime
	}
	numbers := strings.FieldsFunc(text, func(r rune) bool { return r == '-' || r == ':' })
	units := []time.Duration{time.Minute, time.Second}
	switch {
	case strings.Contains(text, "-"):
		units = []time.Duration{day, time.Hour, time.Minute, time.Second}
	case len(numbers) == 3:
		units = []time.Duration{time.Hour, time.Minute, time.Second}
	}
	var limit time.Duration
	for i, number := range numbers {
		n, _ := strconv.Atoi(number)
		limit += time.Duration(n) * units[i]
	}
	return (limit + time.Minute - 1).Truncate(time.Minute), nil
}

// FormatTime writes a duration as squeue does: "6:00", "1:30:00" or "2-00:05:00".
func FormatTime(d time.Duration) string {
	days, hours, minutes, seconds := int(d/day), int(d/time.Hour%24), int(d/time.Minute%60), int(d/time.Second%60)
	switch {
	case days > 0:
		return fmt.Sprintf("%d-%02d:%02d:%02d", days, hours, minutes, seconds)
	case hours > 0:
		return fmt.Sprintf("%d:%02d:%02d", hours, minutes, seconds)
	}
	return fmt.Sprintf("%d:%02d", minutes, seconds)
}
