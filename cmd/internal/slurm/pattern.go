package slurm

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// noArrayTask is what Slurm writes for %a outside of an array.
const noArrayTask = "4294967294"

// maxPadding bounds the width in a pattern such as %3a.
const maxPadding = 10

// Names holds the values for a file name pattern, such as %x-%j.out in --output.
type Names struct {
	JobID, ArrayJobID, ArrayTaskID string
	JobName, User                  string
	Step                           string // empty for the script
	Node                           string
	NodeID, Task                   int
}

// Expand fills in the % fields of a pattern. As under Slurm, a backslash anywhere turns that off:
// the pattern is then returned with its backslashes removed.
func (n Names) Expand(pattern string) string {
	if strings.Contains(pattern, `\`) {
		return strings.ReplaceAll(pattern, `\`, "")
	}
	return regexp.MustCompile(`%\d*.`).ReplaceAllStringFunc(pattern, func(field string) string {
		width, _ := strconv.Atoi(field[1 : len(field)-1])
		padded := func(number string) string { return fmt.Sprintf("%0*s", min(width, maxPadding), number) }
		switch field[len(field)-1] {
		case '%':
			return "%"
		case 'A':
			return padded(cmp.Or(n.ArrayJobID, n.JobID))
		case 'a':
			return padded(cmp.Or(n.ArrayTaskID, noArrayTask))
		case 'J':
			return strings.TrimSuffix(padded(n.JobID)+"."+n.Step, ".") // JOB.STEP, or JOB for the script
		case 'j':
			return padded(n.JobID)
		case 's':
			if n.Step == "" {
				return "batch"
			}
			return padded(n.Step)
		case 'N':
			return n.Node
		case 'n':
			return padded(strconv.Itoa(n.NodeID))
		case 't':
			return padded(strconv.Itoa(n.Task))
		case 'u':
			return n.User
		case 'x':
			return n.JobName
		}
		return field
	})
}
