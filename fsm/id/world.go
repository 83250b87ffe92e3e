package id

import (
	"fmt"
	"unicode"
	"unicode/utf8"
)

// MaxNameRunes limits the length of world and actor names.
const MaxNameRunes = 63

// WorldID is the name of a world: a letter or "_", then letters, digits, "_" and "-", at most
// MaxNameRunes runes. Letters and digits may be of any script.
type WorldID string

// ParseWorldID parses the name of a world.
func ParseWorldID(text string) (WorldID, error) {
	if err := WorldID(text).Validate(); err != nil {
		return "", err
	}
	return WorldID(text), nil
}

// Validate returns an error that names the rule w breaks, or nil.
func (w WorldID) Validate() error {
	if err := validateName(string(w)); err != nil {
		return fmt.Errorf("invalid name %s: %w", quote(string(w)), err)
	}
	return nil
}

// String returns w as a string.
func (w WorldID) String() string { return string(w) }

// validateName checks the name of a world or actor.
func validateName(name string) error {
	if name == "" {
		return fmt.Errorf("the name is empty; it takes 1 to %d runes", MaxNameRunes)
	}
	// The number of bytes is checked first, so that a name of megabytes is refused without a pass over
	// it.
	if len(name) > MaxNameRunes*utf8.UTFMax || utf8.RuneCountInString(name) > MaxNameRunes {
		return fmt.Errorf("the name is longer than %d runes; shorten it", MaxNameRunes)
	}
	if !utf8.ValidString(name) {
		return fmt.Errorf("the name is not valid UTF-8")
	}
	for i, r := range name {
		if r == '_' || unicode.IsLetter(r) {
			continue
		}
		if i == 0 {
			return fmt.Errorf("the name begins with %q; begin it with a letter or \"_\"", r)
		}
		if r != '-' && !unicode.IsDigit(r) {
			return fmt.Errorf("the name holds %q; use letters, digits, \"_\" and \"-\"", r)
		}
	}
	return nil
}

// quote prints untrusted text for a message: escaped, and truncated so that the message stays on
// one line.
func quote(text string) string {
	const limit = 80
	if len(text) <= limit {
		return fmt.Sprintf("%q", text)
	}
	return fmt.Sprintf("%q… (%d bytes)", text[:limit], len(text))
}
