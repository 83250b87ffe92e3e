package render

import "fmt"

// JobName returns the name of a job. A redacted job has no name, so it gets its number, as in "#7".
func JobName(name string, number uint64) string {
	if name == "" {
		return fmt.Sprint("#", number)
	}
	return name
}
