package input

import (
	"errors"
	"strings"
)

// Bool parses true, yes, on, 1 and their opposites, in any case.
func Bool(text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("give true or false")
}

// IsTrue reports whether the value of a variable switches something on.
func IsTrue(text string) bool {
	on, _ := Bool(text)
	return on
}
