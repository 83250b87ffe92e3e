package cli

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// readersByType has the readers of all flags that are no text.
var readersByType = map[string]parse.Reader{
	"bool":        parse.ReadBool,
	"duration":    parse.ReadDuration,
	"int":         parse.IntegerReader(math.MinInt, math.MaxInt),
	"int32":       parse.IntegerReader(math.MinInt32, math.MaxInt32),
	"int64":       parse.ReadSize, // only numbers of bytes need this type
	"uint":        parse.IntegerReader(0, math.MaxUint),
	"uint16":      parse.IntegerReader(0, math.MaxUint16),
	"uint32":      parse.IntegerReader(0, math.MaxUint32),
	"uint64":      parse.IntegerReader(0, math.MaxUint64),
	"stringSlice": parse.ReadList,
}

// readersByName has the readers of the flags of type string that are not in the lists below.
var readersByName = map[string]parse.Reader{
	"at":         parse.ReadTime,
	"cwd":        parse.ReadRemoteDirectory,
	"devices":    parse.ReadDevices,
	"from":       parse.ReadNumberOrWord,
	"hang-after": parse.ReadHangAfter,
	"head":       parse.ReadHeads,
	"log-level":  readLogLevel,
	"port-range": parse.ReadPorts,
}

var (
	choiceFlags = []string{
		"cgroups", "for", "log-store", "mode", "needs", "on-failure", "on-hang", "order", "orphan", "output", "profile", "ready", "restart",
		"role", "status", "to",
	}
	// pathFlags omits the names that end with -dir or -file.
	pathFlags = []string{"add", "ca", "cert", "client-ca", "config", "file", "key", "login", "save", "tls-cert", "tls-key", "upload"}
	// listFlags take a whole list at once, so a second one replaces the first. --servers is
	// not among them: one server is enough, and a second flag often overrides that of an alias.
	listFlags = []string{"array", "devices", "give-up-on", "hang-after", "head", "join", "peers", "quiet-ranks", "ranks"}
	// nameFlags may be repeated, and take names that contain no commas.
	nameFlags = []string{"after", "after-any", "kind", "secret-env", "world"}
)

// readerOf returns nil for a flag that takes its text as it is.
func readerOf(cmd *cobra.Command, flag *pflag.Flag) parse.Reader {
	switch kind := flag.Value.Type(); {
	case isCountRange(flag):
		return parse.ReadCountRange
	case kind == "duration" && (strings.HasSuffix(flag.Usage, "(default: never)") || strings.HasSuffix(flag.Usage, "(default: no limit)")):
		return parse.ReadDurationOrNever
	case kind == "stringSlice" && slices.Contains(choiceFlags, flag.Name):
		return parse.ReadWords
	case kind != "string":
		return readersByType[kind]
	case slices.Contains(choiceFlags, flag.Name):
		return parse.ReadWord
	case strings.HasSuffix(flag.Name, "-dir") && cmd.Name() != "logs": // that command creates none
		return parse.ReadDirectory
	case strings.HasSuffix(flag.Name, "-dir") || strings.HasSuffix(flag.Name, "-file") || slices.Contains(pathFlags, flag.Name):
		return parse.ReadPath
	}
	return readersByName[flag.Name]
}

func isCountRange(flag *pflag.Flag) bool {
	_, is := flag.Value.(*parse.CountRange)
	return is
}

func readLogLevel(text string) (clean, warning string, err error) {
	if parse.Word(text) == "warning" {
		text = "warn"
	}
	return parse.ReadWord(text)
}

// readValue is a value of pflag that gets the clean form of each text.
type readValue struct {
	pflag.Value
	set func(text string) error
}

func (v *readValue) Set(text string) error { return v.set(text) }

// addReaders lets the flags of cmd and of all commands below it accept the forms of package parse.
// The variables and the file of a server set flags, so they accept the same forms.
func addReaders(cmd *cobra.Command) {
	add := func(flag *pflag.Flag) {
		if strings.HasPrefix(fmt.Sprintf("%T", flag.Value), "*pflag.") || isCountRange(flag) { // other types parse for themselves
			addReader(cmd, flag)
		}
	}
	cmd.PersistentFlags().VisitAll(add)
	cmd.Flags().VisitAll(add)
	for _, child := range cmd.Commands() {
		addReaders(child)
	}
}

func addReader(cmd *cobra.Command, flag *pflag.Flag) {
	value, read := flag.Value, readerOf(cmd, flag)
	isList := value.Type() == "string" && slices.Contains(listFlags, flag.Name)
	switch {
	case value.Type() == "stringArray" && slices.Contains(nameFlags, flag.Name):
		flag.Value = &readValue{value, func(text string) error { return setEach(value, text) }}
	case read != nil || isList:
		warned := map[string]bool{} // a flag may be repeated
		warnOnce := func(warning string) {
			if !warned[warning] {
				warned[warning] = true
				warn(cmd.ErrOrStderr(), warning)
			}
		}
		flag.Value = &readValue{value, func(text string) error {
			clean, warning, err := readText("--"+flag.Name, text, read)
			if err != nil {
				return err
			}
			warnOnce(warning)
			if isList && flag.Changed && clean != value.String() {
				warnOnce(fmt.Sprintf("--%s is given twice, and only the last one counts; give one list with commas", flag.Name))
			}
			return value.Set(clean)
		}}
	default:
		return
	}
	// The help omits an empty default, but pflag recognises these two only for its own types.
	switch flag.DefValue {
	case "0s":
		flag.DefValue = "0"
	case "[]":
		flag.DefValue = ""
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
	if clean, warning, err = read(text); warning != "" {
		warning = fmt.Sprintf("%s %.200q %s", origin, text, warning)
	}
	return clean, warning, err
}

// explainFlagError rewrites the error of a boolean that cobra adds by itself, such as --help.
func explainFlagError(_ *cobra.Command, err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if _, ofStrconv := errors.AsType[*strconv.NumError](err); ok && ofStrconv && invalid.GetFlag().Value.Type() == "bool" {
		return fmt.Errorf("--%s takes no value", invalid.GetFlag().Name)
	}
	return err
}

// booleanHint returns advice if a boolean flag has its value as the next argument, where pflag does
// not look for it.
func booleanHint(cmd *cobra.Command, args []string) string {
	for i := 0; i+1 < len(args) && args[i] != "--"; i++ {
		name, isFlag := strings.CutPrefix(args[i], "--")
		if _, err := input.Bool(args[i+1]); isFlag && err == nil && cmd.Flag(name) != nil && cmd.Flag(name).Value.Type() == "bool" {
			return fmt.Sprintf("A boolean flag takes its value after an equals sign: --%s=%s.\n", name, args[i+1])
		}
	}
	return ""
}
