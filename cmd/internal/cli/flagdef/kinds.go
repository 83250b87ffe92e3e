package flagdef

import (
	"math"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/parse"
)

// A Kind declares a flag of cmd that sets *p. A name such as "file,f" also gives a shorthand.
type Kind[T any] func(cmd *cobra.Command, p *T, name string, initial T, usage string, marks ...Mark)

// The kinds of flags with one value.
var (
	Bool            = kind((*pflag.FlagSet).BoolVarP, parser{read: parse.ReadBool})
	Duration        = kind((*pflag.FlagSet).DurationVarP, parser{read: parse.ReadDuration})
	DurationOrNever = kind((*pflag.FlagSet).DurationVarP, parser{read: parse.ReadDurationOrNever})
	Grace           = kind((*pflag.FlagSet).DurationVarP, parser{read: parse.ReadGrace})
	Size            = kind((*pflag.FlagSet).Int64VarP, parser{read: parse.ReadSize})
	Int             = kind((*pflag.FlagSet).IntVarP, parser{read: parse.IntegerReader(math.MinInt, math.MaxInt)})
	Int32           = kind((*pflag.FlagSet).Int32VarP, parser{read: parse.IntegerReader(math.MinInt32, math.MaxInt32)})
	Uint16          = kind((*pflag.FlagSet).Uint16VarP, parser{read: parse.IntegerReader(0, math.MaxUint16)})
	Uint32          = kind((*pflag.FlagSet).Uint32VarP, parser{read: parse.IntegerReader(0, math.MaxUint32)})
	Uint64          = kind((*pflag.FlagSet).Uint64VarP, parser{read: parse.IntegerReader(0, math.MaxUint64)})
	Shape           = kind((*pflag.FlagSet).StringVarP, parser{form: FormList})

	Text      = TextOf(nil) // keeps the text as it was typed
	List      = ListOf(nil)
	Choice    = TextOf(parse.ReadWord)
	Path      = TextOf(parse.ReadPath)
	Directory = TextOf(parse.ReadDirectory) // a directory that the command may create
)

// The kinds of flags that may be repeated. Unlike Words, Names keeps quotation marks and an empty
// value, so that the command can refuse them.
var (
	Names     = kind((*pflag.FlagSet).StringArrayVarP, parser{form: FormRepeated, splits: true})
	Words     = kind((*pflag.FlagSet).StringSliceVarP, parser{form: FormRepeated, read: parse.ReadList})
	Choices   = kind((*pflag.FlagSet).StringSliceVarP, parser{form: FormRepeated, read: parse.ReadWords})
	Labels    = kind((*pflag.FlagSet).StringArrayVarP, parser{form: FormLabels})
	Variables = kind((*pflag.FlagSet).StringArrayVarP, parser{form: FormVariable})
	Exports   = kind((*pflag.FlagSet).StringArrayVarP, parser{form: FormExports})
)

// TextOf returns the kind of a string flag whose text is checked and cleaned by read.
func TextOf(read parse.Reader) Kind[string] {
	return kind((*pflag.FlagSet).StringVarP, parser{read: read})
}

// ListOf returns the kind of a string flag that takes a whole list at once, cleaned by read. The
// flag warns if a second list replaces the first.
func ListOf(read parse.Reader) Kind[string] {
	return kind((*pflag.FlagSet).StringVarP, parser{read: read, form: FormList, warnsOfSecond: true})
}

// CountRange declares a flag that takes a number, or MIN:MAX.
func CountRange(cmd *cobra.Command, p *parse.CountRange, name, usage string, marks ...Mark) {
	parser{read: parse.ReadCountRange}.attach(cmd, cmd.Flags().VarPF(p, name, "", usage))
	setMarks(cmd.Flags(), name, marks)
}

// Var declares a flag whose value parses for itself.
func Var(cmd *cobra.Command, p pflag.Value, name, usage string, marks ...Mark) {
	cmd.Flags().Var(p, name, usage)
	setMarks(cmd.Flags(), name, marks)
}

// kind returns a Kind that declares its flag with a method of pflag, and wraps it in a parser.
func kind[T any](define func(*pflag.FlagSet, *T, string, string, T, string), with parser) Kind[T] {
	return func(cmd *cobra.Command, p *T, name string, initial T, usage string, marks ...Mark) {
		name, shorthand, _ := strings.Cut(name, ",")
		define(cmd.Flags(), p, name, shorthand, initial, usage)
		with.attach(cmd, cmd.Flags().Lookup(name))
		setMarks(cmd.Flags(), name, marks)
	}
}

// A Form describes the items in the text of a flag. Job files derive their syntax from it.
type Form int

// A flag may be repeated if it has FormRepeated or a later form.
const (
	FormSingle   Form = iota
	FormList          // all items, with commas
	FormRepeated      // some items, with commas
	FormLabels        // key=value with commas; a backslash protects a comma in a value
	FormVariable      // one NAME=value, whose value may have commas
	FormExports       // NAME or NAME=value with commas, so a value has none
)

// FormOf returns the form that a flag was declared with.
func FormOf(flag *pflag.Flag) Form {
	if v, ok := flag.Value.(*value); ok {
		return v.form
	}
	return FormSingle
}
