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
// accepts. It warns if the user may expect another result, for example from an earlier release. The
// warning is printed after the text, and so lacks a subject: "is read as 10".
type Reader func(text string) (clean, warning string, err error)

// tidy trims a text, and replaces each run of white space within it by one space.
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
			return "", "", errors.New("specify a comma-separated list, without quotation marks")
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

// OptionName spells a setting or a key of a file like its flag: Max_Grace becomes max-grace.
func OptionName(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(Word(text), "--"), "_", "-")
}

// lazily compiles an expression at its first use, since most processes need few of them.
func lazily(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
