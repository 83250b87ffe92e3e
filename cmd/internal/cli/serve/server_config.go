package serve

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
)

// option is a flag that has been set, and the source of its value.
type option struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"`
}

// addConfigAndCheck adds --config and --check, and lets environment variables set the flags.
func (f *serverFlags) addConfigAndCheck(c *base.Globals, cmd *cobra.Command) {
	cmd.Long += `

You can also set each flag with an environment variable, such as MUSTER_DATA_DIR, or with a line in
the YAML file specified by --config, such as "data-dir: /data". Flags override environment
variables, and environment variables override the file.`
	flagdef.Path(cmd, new(string), "config", "", "YAML file that maps flag names to values")
	var check bool
	flagdef.Bool(cmd, &check, "check", false, "check the configuration and report what the server would do, without starting it")
	serve := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		options, err := loadOptions(cmd)
		if err != nil {
			return &parse.UsageError{Err: err}
		}
		if check {
			return f.check(c, cmd, options)
		}
		return serve(cmd, args)
	}
}

// OptionFlags returns the flags of the server that variables and a file can set.
func OptionFlags(cmd *cobra.Command) *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlag(cmd.Flag("insecure"))
	flags.AddFlag(cmd.Flag("secret-file"))
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if flag.Name != "help" && flag.Name != "check" {
			flags.AddFlag(flag)
		}
	})
	return flags
}

// loadOptions sets each flag that is not on the command line from its environment variable, or else
// from the file of --config. It returns all flags that are set, with their sources.
func loadOptions(cmd *cobra.Command) ([]option, error) {
	flags := OptionFlags(cmd)
	sources := map[string]string{}
	var errs []error
	set := func(o option) {
		if flags.Changed(o.Name) {
			return
		}
		sources[o.Name] = o.Source
		if err := flags.Set(o.Name, o.Value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", o.Source, err))
		}
	}
	flags.VisitAll(func(flag *pflag.Flag) {
		sources[flag.Name] = "flag"
		variable := "MUSTER_" + strings.ToUpper(strings.ReplaceAll(flag.Name, "-", "_"))
		// MUSTER_INSECURE is for clients. A shell in which it was forgotten must not open a new cluster.
		if value := os.Getenv(variable); value != "" && flag.Name != "insecure" {
			set(option{flag.Name, value, variable})
		}
	})
	if path := flags.Lookup("config").Value.String(); path != "" {
		inFile, err := readOptions(path, flags)
		errs = append(errs, err)
		for _, o := range inFile {
			set(o)
		}
	}
	options := []option{}
	flags.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			options = append(options, option{flag.Name, flag.Value.String(), sources[flag.Name]})
		}
	})
	return options, errors.Join(errs...)
}

// readOptions returns the valid entries of a configuration file, and an error for all others.
func readOptions(path string, flags *pflag.FlagSet) ([]option, error) {
	entries, err := parse.YAMLMapping(path)
	if err != nil {
		return nil, fmt.Errorf("--config %s: %w", path, err)
	}
	var options []option
	var errs []error
	seen := map[string]bool{}
	for i := 0; i+1 < len(entries); i += 2 {
		keyNode, valueNode := entries[i], entries[i+1]
		name := parse.OptionName(keyNode.Value)
		source := fmt.Sprintf("%s:%d", path, keyNode.Line)
		value, ok := parse.FlagText(valueNode)
		switch {
		case flags.Lookup(name) == nil || name == "config":
			errs = append(errs, fmt.Errorf("%s: unknown option %.80q; use the name of a flag, such as data-dir", source, name))
		case seen[name]:
			errs = append(errs, fmt.Errorf("%s: %s is given twice", source, name))
		case !ok && valueNode.Value == "~":
			errs = append(errs, fmt.Errorf(`%s: %s: in YAML, ~ means no value; write "~" for the home directory`, source, name))
		case !ok:
			errs = append(errs, fmt.Errorf("%s: %s: give a value, or a list of values", source, name))
		default:
			options = append(options, option{name, value, source})
		}
		seen[name] = true
	}
	return options, errors.Join(errs...)
}
