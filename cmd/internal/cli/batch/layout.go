package batch

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"muster/cmd/internal/render"
)

// This file prints rows of any type as squeue and sinfo do. A layout comes from one of two forms:
//
//	example                         fields are given as
//	--format '%.18i %9P|'           letters; a dot aligns to the right, and other text is printed
//	--Format 'JobID:.18,Name:9|'    names; the default width is 20

// An outputField is something that a command can print of a row.
type outputField[R any] struct {
	letter string // empty if it has only names
	names  string // in lower case, separated by spaces
	title  string
	value  func(R) string
	traits fieldTraits
	// order compares two rows, if their texts would sort wrongly.
	order func(a, b R) int
}

type fieldTraits int

const (
	// isFreeText marks a value that a user has chosen, so it may contain a delimiter.
	isFreeText fieldTraits = 1 << iota
	// isDetail marks a value that summaries lack.
	isDetail
	// isDependency marks a detail that needs readDependencies.
	isDependency
	// isPartition marks a value that needs readPartitions.
	isPartition
	// isForecast marks a value that needs readLateStarts.
	isForecast
	// isUncut marks a value that may exceed its width.
	isUncut
	// isSum marks a value of sinfo that sums up a group of nodes, so nodes are not grouped by it.
	isSum
)

// plain is the absence of all traits.
const plain fieldTraits = 0

func (f *outputField[R]) has(t fieldTraits) bool { return f.traits&t != 0 }

// fixed returns the value of a field that is the same in all rows.
func fixed[R any](text string) func(R) string { return func(R) string { return text } }

// A fieldTable has the fields of a command.
type fieldTable[R any] []*outputField[R]

func (t fieldTable[R]) named(name string) (*outputField[R], error) {
	for _, f := range t {
		for own := range strings.FieldsSeq(f.names) {
			if strings.EqualFold(own, name) {
				return f, nil
			}
		}
	}
	return nil, fmt.Errorf("unknown field %.80q; --helpFormat lists the fields", name)
}

func (t fieldTable[R]) withLetter(letter string) (*outputField[R], error) {
	for _, f := range t {
		if f.letter != "" && f.letter == letter {
			return f, nil
		}
	}
	return nil, fmt.Errorf("unknown field %.80q; --helpformat lists the fields", "%"+letter)
}

// withEmpty adds fields of Slurm for which Muster has no value, since a client would lose its whole
// answer to one refused field. Each entry of the list is NAME=TITLE or NAME=TITLE=LETTER.
func (t fieldTable[R]) withEmpty(list string) fieldTable[R] {
	for entry := range strings.FieldsSeq(list) {
		name, rest, _ := strings.Cut(entry, "=")
		title, letter, _ := strings.Cut(rest, "=")
		t = append(t, textual(letter, name, title, plain, fixed[R]("")))
	}
	return t
}

// letters returns all fields of --format in the order of %all: "%a" to "%z", and "%A" to "%Z".
func (t fieldTable[R]) letters() []string {
	var lower, upper []string
	for _, f := range t {
		if f.letter >= "a" {
			lower = append(lower, "%"+f.letter)
		} else if f.letter != "" {
			upper = append(upper, "%"+f.letter)
		}
	}
	slices.Sort(lower)
	slices.Sort(upper)
	return append(lower, upper...)
}

func (k *call) asksForFields() bool { return k.given.Has("helpformat") || k.given.Has("helpFormat") }

// printHelp lists the letters for --helpformat, or the names for --helpFormat.
func (t fieldTable[R]) printHelp(k *call) error {
	lines := t.letters()
	if k.given.Has("helpFormat") {
		lines = nil
		for _, f := range t {
			lines = append(lines, strings.Fields(f.names)...)
		}
		slices.Sort(lines)
	}
	_, err := fmt.Fprintln(k.cmd.OutOrStdout(), strings.Join(lines, "\n"))
	return err
}

type column[R any] struct {
	*outputField[R]
	width       int // 0 = as wide as each value
	alignsRight bool
	suffix      string
}

type layout[R any] struct {
	prefix  string
	columns []column[R]
	// delimiter is replaced in free texts, so that a program can split the rows at it.
	delimiter string
}

// maxWidth bounds the width of a column.
const maxWidth = 4096

// parseWidth reads the alignment and the width at the beginning of a text. The rest is the suffix.
func parseWidth[R any](text string) (c column[R], _ error) {
	text, hasDot := strings.CutPrefix(text, ".")
	rest := strings.TrimLeft(text, "0123456789")
	digits := strings.TrimSuffix(text, rest)
	width, err := strconv.Atoi(cmp.Or(digits, "0"))
	if err != nil || width > maxWidth {
		return c, fmt.Errorf("the width %.20s is too large: specify at most %d", digits, maxWidth)
	}
	return column[R]{width: width, alignsRight: hasDot, suffix: rest}, nil
}

// parseLetters reads the value of --format.
func (t fieldTable[R]) parseLetters(format string) (*layout[R], error) {
	if strings.EqualFold(format, "%all") {
		format = strings.Join(t.letters(), "|")
	}
	parts := strings.Split(format, "%")
	l := &layout[R]{prefix: parts[0], delimiter: delimiterOf(format)}
	for _, part := range parts[1:] {
		if part == "" {
			continue
		}
		c, err := parseWidth[R](part)
		if err != nil {
			return nil, err
		}
		_, size := utf8.DecodeRuneInString(c.suffix)
		if part == "all" {
			size = len(part) // beside other fields %all is refused, and not read as %a
		}
		c.outputField, err = t.withLetter(c.suffix[:size])
		if err != nil {
			return nil, err
		}
		c.suffix = c.suffix[size:]
		l.columns = append(l.columns, c)
	}
	return l, nil
}

// parseNames reads the value of --Format.
func (t fieldTable[R]) parseNames(format string) (*layout[R], error) {
	if strings.EqualFold(format, "all") {
		return t.parseLetters("%all")
	}
	l := &layout[R]{delimiter: delimiterOf(format)}
	for part := range strings.SplitSeq(format, ",") {
		if strings.TrimSpace(part) == "" { // Open OnDemand passes "-O ,nodehost" as one word
			continue
		}
		name, width, hasWidth := strings.Cut(part, ":")
		if !hasWidth {
			width = "20"
		}
		c, err := parseWidth[R](width)
		if err != nil {
			return nil, err
		}
		c.outputField, err = t.named(strings.TrimSpace(name))
		if err != nil {
			return nil, err
		}
		l.columns = append(l.columns, c)
	}
	return l, nil
}

// delimiterOf returns "|" if the format contains it. Other separators are too common in names.
func delimiterOf(format string) string {
	if strings.Contains(format, "|") {
		return "|"
	}
	return ""
}

// parseLayout reads the format from --format or --Format, else from a variable such as
// SQUEUE_FORMAT or SQUEUE_FORMAT2, else from standard.
func (t fieldTable[R]) parseLayout(k *call, standard string) (*layout[R], error) {
	switch {
	case k.given.Has("format"):
		return t.parseLetters(k.given.Value("format"))
	case k.given.Has("Format"):
		return t.parseNames(k.given.Value("Format"))
	case k.variable("FORMAT") == "" && k.variable("FORMAT2") != "":
		return t.parseNames(k.variable("FORMAT2"))
	}
	return t.parseLetters(cmp.Or(k.variable("FORMAT"), standard))
}

// variable returns a variable that begins with the name of the command, such as SQUEUE_SORT.
func (k *call) variable(name string) string {
	return os.Getenv(strings.ToUpper(k.cmd.Name()) + "_" + name)
}

// traitsOf returns the traits that any of some columns has.
func traitsOf[R any](columns []column[R]) (traits fieldTraits) {
	for _, c := range columns {
		traits |= c.traits
	}
	return traits
}

// print writes the rows.
func (l *layout[R]) print(out io.Writer, rows iter.Seq[R], withTitles bool) error {
	const pipeSize = 64 << 10 // smaller writes would wake the reader more often
	w := bufio.NewWriterSize(out, pipeSize)
	if withTitles {
		l.printLine(w, func(c column[R]) string { return cutTo(c.title, c.width) })
	}
	for r := range rows {
		l.printLine(w, func(c column[R]) string {
			if c.has(isUncut) {
				return c.text(r, l.delimiter)
			}
			return cutTo(c.text(r, l.delimiter), c.width)
		})
	}
	return w.Flush()
}

// printLine leaves errors to the Flush of w.
func (l *layout[R]) printLine(w *bufio.Writer, cell func(column[R]) string) {
	_, _ = w.WriteString(l.prefix)
	for _, c := range l.columns {
		writePadded(w, cell(c), c.width, c.alignsRight)
		_, _ = w.WriteString(c.suffix)
	}
	_ = w.WriteByte('\n')
}

// text returns the value of a field without control characters. A free text also loses the
// delimiter, which may be empty.
func (f *outputField[R]) text(r R, delimiter string) string {
	text := withoutControls(f.value(r))
	if delimiter == "" || !f.has(isFreeText) {
		return text
	}
	if strings.Contains(delimiter, "_") {
		return strings.ReplaceAll(text, delimiter, "?")
	}
	return strings.ReplaceAll(text, delimiter, "_")
}

// withoutControls replaces control characters. Unlike render.OneLine, it keeps an empty text empty.
func withoutControls(text string) string {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' { // nearly all texts are plain ASCII
			return render.OneLine(text)
		}
	}
	return text
}

// cutTo returns the first characters of a text. The width 0 means all.
func cutTo(text string, width int) string {
	if width == 0 || len(text) <= width {
		return text
	}
	for i := range text {
		if width == 0 {
			return text[:i]
		}
		width--
	}
	return text
}

// writePadded builds no padded text, since a long queue has 100,000 cells.
func writePadded(w *bufio.Writer, text string, width int, alignsRight bool) {
	const spaces = "                                "
	if !alignsRight {
		_, _ = w.WriteString(text)
	}
	for n := width - utf8.RuneCountInString(text); n > 0; n -= len(spaces) {
		_, _ = w.WriteString(spaces[:min(n, len(spaces))])
	}
	if alignsRight {
		_, _ = w.WriteString(text)
	}
}

// parseOrder reads the value of --sort, such as "P,-t". It returns the comparison, and the traits
// of its fields.
func (t fieldTable[R]) parseOrder(keys string) (compare func(a, b R) int, traits fieldTraits, _ error) {
	var comparisons []func(a, b R) int
	for key := range strings.SplitSeq(keys, ",") {
		f, err := t.withLetter(strings.TrimLeft(key, "+-#"))
		if err != nil {
			return nil, 0, fmt.Errorf("--sort: %w", err)
		}
		traits |= f.traits
		if strings.HasPrefix(key, "-") {
			comparisons = append(comparisons, func(a, b R) int { return f.compare(b, a) })
		} else {
			comparisons = append(comparisons, f.compare)
		}
	}
	return func(a, b R) int {
		for _, compare := range comparisons {
			if order := compare(a, b); order != 0 {
				return order
			}
		}
		return 0
	}, traits, nil
}

func (f *outputField[R]) compare(a, b R) int {
	if f.order != nil {
		return f.order(a, b)
	}
	return strings.Compare(f.value(a), f.value(b))
}

// counted declares a field whose value is a number.
func counted[R any](letter, names, title string, traits fieldTraits, count func(R) int) *outputField[R] {
	f := textual(letter, names, title, traits, func(r R) string { return strconv.Itoa(count(r)) })
	return f.orderedBy(func(r R) int64 { return int64(count(r)) })
}

// textual declares a field that is ordered by its text.
func textual[R any](letter, names, title string, traits fieldTraits, value func(R) string) *outputField[R] {
	return &outputField[R]{letter: letter, names: names, title: title, traits: traits, value: value}
}

// orderedBy gives a field the order of a number.
func (f *outputField[R]) orderedBy(number func(R) int64) *outputField[R] {
	f.order = func(a, b R) int { return cmp.Compare(number(a), number(b)) }
	return f
}
