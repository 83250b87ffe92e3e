package slurm

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Slurm's commands read their options with getopt_long(3), and scripts rely on all of its forms:
//
//	EXAMPLE                            FORM
//	--nodes=2  --nodes 2  -N2  -N 2    an option with a value
//	--part=gpu                         the beginning of only one long name
//	-lu                                several letters in one word
//	-K1  --exclusive=user              an optional value, which is never the next word
//
// Flag libraries lack abbreviations and optional values, so this file has its own parser.

// An Option is a flag of one of Slurm's commands.
type Option struct {
	// Name is the long name by which the code knows the option.
	Name    string
	Use     Use
	Instead string // of a refused option: the nearest thing that works

	letter  string
	aliases []string
	value   valueKind

	needsWholeName bool
}

// Use says what Muster does with an option. At a terminal, none is dropped in silence.
type Use int

const (
	// Supported options work.
	Supported Use = iota
	// OfSite options, such as --mail-user, need a real Slurm site. They are ignored with a note.
	OfSite
	// Unsupported options are refused.
	Unsupported
)

type valueKind int

const (
	noValue valueKind = iota
	requiredValue
	optionalValue
)

// Options is the table of a command.
type Options []*Option

// Works declares supported options, as in "W|wait N|nodes= K|kill-on-bad-exit[=]". An entry has an
// optional letter, the long name and any aliases. "=" requires a value, and "[=]" allows one.
func Works(list string) Options { return declare(list, Supported, "") }

// Site declares options that are ignored with a note.
func Site(list string) Options { return declare(list, OfSite, "") }

// Refused declares options that do not work, with the nearest thing that does.
func Refused(list, instead string) Options { return declare(list, Unsupported, instead) }

func declare(list string, use Use, instead string) (options Options) {
	for entry := range strings.FieldsSeq(list) {
		o := &Option{Use: use, Instead: instead}
		if names, ok := strings.CutSuffix(entry, "[=]"); ok {
			entry, o.value = names, optionalValue
		} else if names, ok := strings.CutSuffix(entry, "="); ok {
			entry, o.value = names, requiredValue
		}
		names := strings.Split(entry, "|")
		if len(names[0]) == 1 {
			o.letter, names = names[0], names[1:]
		}
		o.Name, o.aliases = names[0], names[1:]
		options = append(options, o)
	}
	return options
}

// Unabbreviated lets options match only by their whole names. An option of a newer Slurm must not
// make an abbreviation ambiguous that scripts use, as --consolidate-segments would --cons.
func (options Options) Unabbreviated() Options {
	for _, o := range options {
		o.needsWholeName = true
	}
	return options
}

// Named returns the option with a Name; nil if there is none.
func (options Options) Named(name string) *Option {
	return options.find(func(o *Option) bool { return o.Name == name })
}

func (options Options) find(matches func(*Option) bool) *Option {
	if i := slices.IndexFunc(options, matches); i >= 0 {
		return options[i]
	}
	return nil
}

// A Setting is one use of an option.
type Setting struct {
	*Option
	Value string
	// Origin is a line such as "job.sh:3", or a variable. It is empty for the command line.
	Origin string
}

// Errorf returns an error that names the setting and its origin.
func (s Setting) Errorf(format string, args ...any) error {
	written := "--" + s.Name
	if s.Value != "" || s.value == requiredValue {
		written += fmt.Sprintf(" %.80q", s.Value)
	}
	return errorAt(s.Origin, "%s: %w", written, fmt.Errorf(format, args...))
}

// source returns the origin without its line number, so all lines of a script have one source.
func (s Setting) source() string { return strings.TrimRight(s.Origin, "0123456789") }

func errorAt(origin, format string, args ...any) error {
	if origin == "" {
		return fmt.Errorf(format, args...)
	}
	return fmt.Errorf("%s: %w", origin, fmt.Errorf(format, args...))
}

// Settings are in the order of their precedence, so the last one of an option counts.
type Settings []Setting

// Last returns the setting of an option that counts.
func (settings Settings) Last(name string) (_ Setting, isGiven bool) {
	for _, s := range slices.Backward(settings) {
		if s.Name == name {
			return s, true
		}
	}
	return Setting{}, false
}

// Has reports whether an option is given.
func (settings Settings) Has(name string) bool {
	_, isGiven := settings.Last(name)
	return isGiven
}

// IsTyped reports whether an option is given on the command line.
func (settings Settings) IsTyped(name string) bool {
	s, isGiven := settings.Last(name)
	return isGiven && s.Origin == ""
}

// Value returns the value that counts; empty if the option is not given.
func (settings Settings) Value(name string) string {
	s, _ := settings.Last(name)
	return s.Value
}

// Check refuses the first unsupported option. note lists the given options that are ignored.
func (settings Settings) Check() (note string, err error) {
	var ofSite []string
	for _, s := range settings.inEffect() {
		switch {
		case s.Use == Unsupported:
			return "", s.Errorf("Muster does not support this option; %s", s.Instead)
		case s.Use == OfSite, s.isIgnoredCPUBinding():
			ofSite = append(ofSite, "--"+s.Name)
		}
	}
	if len(ofSite) == 0 {
		return "", nil
	}
	slices.Sort(ofSite)
	note = "these options are specific to a Slurm site, and have no effect: " + strings.Join(ofSite, " ")
	if settings.Has("mail-type") || settings.Has("mail-user") {
		note += "; for messages about a batch job, add '#MUSTER --notify URL'"
	}
	return note, nil
}

// Parse reads options up to the first other word or "--", and returns the words from there on.
func (options Options) Parse(words []string, origin string) (Settings, []string, error) {
	p := &parser{options: options, words: words, origin: origin}
	_, err := p.readOptions()
	return p.settings, p.words, err
}

// ParseMixed reads options before, between and after the arguments, and returns both.
func (options Options) ParseMixed(words []string, origin string) (_ Settings, args []string, _ error) {
	p := &parser{options: options, words: words, origin: origin}
	for {
		isOver, err := p.readOptions()
		if isOver || err != nil {
			return p.settings, append(args, p.words...), err
		}
		args = append(args, p.next())
	}
}

type parser struct {
	options  Options
	origin   string
	words    []string // those that are left
	settings Settings
}

func (p *parser) next() (word string) {
	word, p.words = p.words[0], p.words[1:]
	return word
}

// dashes look like "-" or "--". Word processors and web pages put them into scripts.
const dashes = "\u2010\u2011\u2012\u2013\u2014\u2015\u2212\ufe63\uff0d"

// readOptions reads options up to the next argument. isOver means that no option can follow.
func (p *parser) readOptions() (isOver bool, err error) {
	for len(p.words) > 0 && err == nil {
		word := p.words[0]
		first, _ := utf8.DecodeRuneInString(strings.TrimLeft(word, "-"))
		switch {
		case strings.ContainsRune(dashes, first):
			err = errorAt(p.origin, "%.80q begins with the typographic dash %U: type - or -- instead", word, first)
		case word == "--":
			p.next()
			return true, nil
		case strings.HasPrefix(word, "--"):
			err = p.readLong(p.next()[2:])
		case strings.HasPrefix(word, "-") && word != "-":
			err = p.readLetters(p.next()[1:])
		default:
			return false, nil
		}
	}
	return true, err
}

func (p *parser) readLong(word string) error {
	name, value, hasValue := strings.Cut(word, "=")
	o, err := p.lookUp(name)
	if err != nil {
		return err
	}
	if hasValue && o.value == noValue {
		return errorAt(p.origin, "--%s takes no value: omit %.80q", o.Name, "="+value)
	}
	return p.add(o, value, hasValue)
}

// lookUp finds an option by its long name or alias, or else by an unambiguous prefix.
func (p *parser) lookUp(name string) (*Option, error) {
	var candidates []string
	for _, o := range p.options {
		names := append([]string{o.Name}, o.aliases...)
		if slices.Contains(names, name) {
			return o, nil
		}
		if !o.needsWholeName && slices.ContainsFunc(names, func(long string) bool { return strings.HasPrefix(long, name) }) {
			candidates = append(candidates, o.Name)
		}
	}
	switch {
	case len(candidates) == 0 || name == "":
		return nil, errorAt(p.origin, "unrecognized option %.80q: check its spelling", "--"+name)
	case len(candidates) > 1:
		return nil, errorAt(p.origin, "option --%s is ambiguous: write --%s", name, strings.Join(candidates, " or --"))
	}
	return p.options.Named(candidates[0]), nil
}

func (p *parser) readLetters(word string) error {
	for word != "" {
		_, size := utf8.DecodeRuneInString(word)
		letter, rest := word[:size], word[size:]
		o := p.options.find(func(o *Option) bool { return o.letter == letter })
		if o == nil {
			return errorAt(p.origin, "unrecognized option %q: check its spelling", "-"+letter)
		}
		if o.value != noValue {
			return p.add(o, rest, rest != "")
		}
		p.settings = append(p.settings, Setting{Option: o, Origin: p.origin})
		word = rest
	}
	return nil
}

// add appends a setting of o. If a required value is missing, it takes the next word.
func (p *parser) add(o *Option, value string, hasValue bool) error {
	if o.value == requiredValue && !hasValue {
		if len(p.words) == 0 {
			return errorAt(p.origin, "--%s requires a value: write --%[1]s=VALUE", o.Name)
		}
		value = p.next()
	}
	p.settings = append(p.settings, Setting{Option: o, Value: value, Origin: p.origin})
	return nil
}
