package render

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

const day = 24 * time.Hour

// CPUsText returns thousandths of processors as --cpus accepts them, such as 0.5.
func CPUsText(milli uint64) string { return strconv.FormatFloat(float64(milli)/1000, 'f', -1, 64) }

// MemoryText returns bytes as --memory accepts them, rounded to a tenth of the unit, such as 1.5G.
func MemoryText(bytes uint64) string {
	size, unit := float64(bytes), ""
	for _, next := range []string{"K", "M", "G", "T"} {
		if size >= 1024 {
			size, unit = size/1024, next
		}
	}
	return strconv.FormatFloat(math.Round(10*size)/10, 'f', -1, 64) + unit
}

// LimitText returns nanoseconds as --time accepts them, such as 1d12h. It is empty for 0.
func LimitText(ns int64) (text string) {
	rest := time.Duration(ns)
	for _, unit := range []struct {
		length time.Duration
		name   string
	}{{day, "d"}, {time.Hour, "h"}, {time.Minute, "m"}} {
		if rest >= unit.length {
			text += fmt.Sprintf("%d%s", rest/unit.length, unit.name)
			rest %= unit.length
		}
	}
	if rest != 0 {
		text += rest.String()
	}
	return text
}

// RoughText returns nanoseconds with a precision that falls as they grow: 45s, 12m, 3h5m or 2d3h.
func RoughText(ns int64) string {
	switch d := time.Duration(ns); {
	case d < time.Second:
		return "0s"
	case d < time.Minute:
		return LimitText(int64(d.Truncate(time.Second)))
	case d < day:
		return LimitText(int64(d.Truncate(time.Minute)))
	default:
		return LimitText(int64(d.Truncate(time.Hour)))
	}
}

// shareText returns how much of an offer is in use, such as 2/8. It is empty if both are 0.
func shareText(used, offered uint64, format func(uint64) string) string {
	if used == 0 && offered == 0 {
		return ""
	}
	return format(used) + "/" + format(offered)
}
