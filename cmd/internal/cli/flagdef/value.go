package flagdef

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/parse"
)

// A parser describes how a flag reads its text.
type parser struct {
	read          parse.Reader // nil takes a text as it is
	form          Form
	splits        bool // each item counts as one use of the flag
	warnsOfSecond bool // warn if a second use of the flag replaces the first
}

// value passes the clean form of each text on to a value of pflag.
type value struct {
	pflag.Value
	parser
	cmd    *cobra.Command
	flag   *pflag.Flag
	warned []string // the warnings printed so far, since a flag may be repeated
}

// attach wraps the value of a flag, so that each text goes through the parser first.
func (p parser) attach(cmd *cobra.Command, flag *pflag.Flag) {
	flag.Value = &value{Value: flag.Value, parser: p, cmd: cmd, flag: flag}
	// The help omits an empty default, but pflag recognises these two only for its own types.
	switch flag.DefValue {
	case "0s":
		flag.DefValue = "0"
	case "[]":
		flag.DefValue = ""
	}
}

func (v *value) Set(text string) error {
	if v.splits {
		return setEach(v.Value, text)
	}
	clean, warning, err := readText("--"+v.flag.Name, text, v.read)
	if err != nil {
		return err
	}
	v.warnOnce(warning)
	if v.warnsOfSecond && v.flag.Changed && clean != v.String() {
		v.warnOnce(fmt.Sprintf("--%s is given twice, and only the last one counts; use one comma-separated list", v.flag.Name))
	}
	return v.Value.Set(clean)
}

func (v *value) warnOnce(warning string) {
	if !slices.Contains(v.warned, warning) {
		v.warned = append(v.warned, warning)
		parse.Warn(v.cmd.ErrOrStderr(), warning)
	}
}

// setEach appends each item of a list to a flag. An empty list is passed on, to be refused.
func setEach(value pflag.Value, list string) (err error) {
	items := parse.Items(list)
	if len(items) == 0 {
		return value.Set(list)
	}
	for _, item := range items {
		err = errors.Join(err, value.Set(item))
	}
	return err
}

// readText returns the clean form of a text, and a whole sentence as its warning. read may be nil.
func readText(origin, text string, read parse.Reader) (clean, warning string, err error) {
	if read == nil {
		return text, "", nil
	}
	clean, warning, err = read(text)
	if warning != "" {
		warning = fmt.Sprintf("%s %.200q %s", origin, text, warning)
	}
	return clean, warning, err
}

// Arguments checks the arguments of a command, and then replaces them by their clean forms.
func Arguments(read parse.Reader, check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return err
		}
		for i, arg := range args {
			clean, warning, err := readText("the argument", arg, read)
			if err != nil {
				return parse.Usagef("%q: %w", arg, err)
			}
			args[i] = clean
			parse.Warn(cmd.ErrOrStderr(), warning)
		}
		return nil
	}
}

// WarnOfLabels prints the warnings about all flags of the kind Labels, after they are parsed.
func WarnOfLabels(cmd *cobra.Command) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if v, ok := flag.Value.(*value); ok && v.form == FormLabels {
			parse.Warn(cmd.ErrOrStderr(), parse.LabelWarnings("--"+flag.Name, v.Value.(pflag.SliceValue).GetSlice())...)
		}
	})
}
