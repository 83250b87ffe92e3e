package jobfile

import (
	"regexp"

	"muster/cmd/internal/parse"
)

var flagInText = regexp.MustCompile(`--([a-z][a-z-]*)`)

// placeOf returns the place of the first value whose flag an error names, or else fallback.
func (values jobValues) placeOf(err error, fallback parse.Place) parse.Place {
	for _, match := range flagInText.FindAllStringSubmatch(err.Error(), -1) {
		if value, ok := values[match[1]]; ok {
			return value.Place
		}
	}
	return fallback
}
