package base

import (
	"fmt"
	"strings"
	"time"
)

// Bar returns a progress bar such as "[===>  ]". total must be above 0.
func Bar(done, total uint64) string {
	const width = 30
	filled := int(min(width*done/total, width-1))
	return fmt.Sprintf("[%-*s]", width, strings.Repeat("=", filled)+">")
}

// BarInterval is the least time between two drawings of a progress bar.
const BarInterval = 100 * time.Millisecond
