package parse

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"muster/transport/input"
)

// A Reader turns a text as people type it into the one clean form that the rest of a command
// accepts. A warning continues a sentence that begins with the text. It is due if the user may
// expect another result, for example because an earlier release has read the text differently.
type Reader func(text string) (clean, warning string, err error)

// tidy removes white space around a text, and reduces that within it to single spaces.
func tidy(text string) string { return strings.Join(strings.Fields(text), " ") }

// ReadBool is the Reader of booleans.
func ReadBool(text string) (clean, warning string, err error) {
	on, err := input.Bool(text)
	return strconv.FormatBool(on), "", err
}

var word = lazily(`^[\w-]+$`)

// Word returns a choice in lower case and without white space around it. Any other text stays as it
// is, for the error that will quote it.
func Word(text string) string {
	if trimmed := strings.TrimSpace(text); word().MatchString(trimmed) {
		return strings.ToLower(trimmed)
	}
	return text
}

// ReadWord is the Reader of choices, such as that of --restart.
func ReadWord(text string) (clean, warning string, err error) { return Word(text), "", nil }

// Items returns the items of a list with commas or line breaks, without empty ones.
func Items(list string) (items []string) {
	for item := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == '\n' || r == '\r' }) {
		item = strings.TrimSpace(item)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

// ReadList is the Reader of lists of names, which may be in quotation marks.
func ReadList(text string) (clean, warning string, err error) {
	items := Items(text)
	for i, item := range items {
		items[i] = strings.Trim(item, `"`)
		if strings.Contains(items[i], `"`) {
			return "", "", errors.New("give words with commas between them, without quotation marks")
		}
	}
	return strings.Join(items, ","), "", nil
}

// ReadWords is the Reader of lists of choices.
func ReadWords(text string) (clean, warning string, err error) {
	clean, _, err = ReadList(text)
	items := Items(clean)
	for i, item := range items {
		items[i] = Word(item)
	}
	return strings.Join(items, ","), "", err
}

// OptionName returns the name of a setting or of a key in a file as that of its flag.
func OptionName(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(Word(text), "--"), "_", "-")
}

// lazily compiles an expression at its first use, since most processes need few of them.
func lazily(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
