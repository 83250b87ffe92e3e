package jobfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/fsm"
	"muster/transport/input"
	"muster/transport/smallfile"
)

// A jobFile is a job as it is written. Its keys and the forms of their values are valid.
type jobFile struct {
	parse.Place
	// dir is the absolute directory of the file, where relative paths start. stem is the file's name
	// without its ending. Both are empty for the standard input or a pipe.
	dir, stem string
	top       jobValues
	roles     []jobRole
}

type jobRole struct {
	parse.Place
	name   string
	values jobValues
	// isSetForJob is specflags.Submit.IsSetForJob.
	isSetForJob func(flag string) bool
}

// readJobFile reads a file, or standard input for "-".
func readJobFile(path string, stdin io.Reader) (*jobFile, error) {
	var text string
	var err error
	name := path
	switch path {
	case "":
		return nil, parse.Usagef("--file is empty: specify a job file, or - for stdin")
	case "-":
		name = "standard input"
		text, err = smallfile.ReadAll(stdin, name)
		if err == nil {
			text, err = smallfile.Text(text)
		}
	default:
		text, err = smallfile.Read(path)
	}
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		err = failed.Err
	}
	if err != nil {
		return nil, parse.Usagef("%s: %w", name, err)
	}
	file, err := parseJobFile(name, text)
	if err != nil || path == "-" || path == os.Stdin.Name() || smallfile.IsPipe(path) {
		return file, err
	}
	file.stem = strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
	dir, _ := filepath.Split(path) // filepath.Dir would drop "link/..", which is wrong for a symlink
	file.dir, err = input.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot find your working directory: %w; change to one that exists", err)
	}
	return file, nil
}

func parseJobFile(name, text string) (*jobFile, error) {
	root, err := parse.Document(name, text)
	if err != nil {
		return nil, err
	}
	if root.Kind != parse.Mapping && strings.HasPrefix(text, "//") { // YAML takes it and compact JSON for one text
		return nil, root.Errorf("begin a comment with #, not with //")
	}
	if root.Kind != parse.Mapping {
		return nil, root.Errorf(`this is not a job file; use YAML or JSON with keys, such as "command: python3 train.py"`)
	}
	file := &jobFile{Place: parse.Place{File: name}}
	var jobItems []parse.Value
	for _, item := range root.Items {
		if !strings.HasPrefix(item.Key, "x-") && item.Key != "$schema" { // these hold anchors, or are for editors
			jobItems = append(jobItems, item)
		}
	}
	file.top, err = topKeys().read(jobItems)
	if err != nil {
		return nil, err
	}
	for _, item := range jobItems {
		if parse.OptionName(item.Key) == "roles" && !file.top["roles"].isRemoved {
			file.roles, err = readRoles(item)
		}
	}
	return file, err
}

func readRoles(all parse.Value) (roles []jobRole, err error) {
	switch {
	case all.Kind != parse.Mapping || len(all.Items) == 0:
		return nil, all.Errorf(`roles: give a mapping from names to roles, such as "trainer: {command: python3 train.py}"`)
	case len(all.Items) > fsm.MaxRoles:
		return nil, all.Errorf("the job has %d roles: at most %d are allowed; use replicas, or an array", len(all.Items), fsm.MaxRoles)
	}
	for _, item := range all.Items {
		if item.Kind != parse.Mapping && item.Kind != parse.Null {
			return nil, item.Errorf("role %.80q: give its keys, such as command; if this is a key, check its indentation", item.Key)
		}
		values, err := roleKeys().read(item.Items)
		if err != nil {
			return nil, err
		}
		roles = append(roles, jobRole{Place: item.Place, name: item.Key, values: values})
	}
	return roles, nil
}

// read returns the values of the items of a mapping.
func (keys jobKeys) read(items []parse.Value) (jobValues, error) {
	values := jobValues{}
	for _, item := range items {
		name := parse.OptionName(item.Key)
		key, isKnown := keys[name]
		switch earlier, isRepeated := values[name]; {
		case !isKnown:
			return nil, keys.unknown(item)
		case isRepeated: // in another spelling
			return nil, item.GivenTwice(earlier.Line)
		}
		isNull := item.Kind == parse.Null && strings.EqualFold(item.Text, "null") // and not merely empty
		value := jobValue{Place: item.Place, isRemoved: isNull}
		item.Key = name
		if !value.isRemoved {
			var err error
			value.texts, err = key.form.texts(item)
			if err != nil {
				return nil, err
			}
		}
		values[name] = value
	}
	return values, nil
}

// texts returns a value as a command line has it: one text for each use of its flag.
func (form keyForm) texts(v parse.Value) ([]string, error) {
	takesMapping := form == formPairs || form == formConditions
	isBlank := v.Kind == parse.Null && v.Text == ""
	mayBeBlank := takesMapping || form == formRepeated
	switch {
	case form == formRoles: // readRoles reads them
		return nil, nil
	case isBlank && mayBeBlank:
		return nil, nil
	case v.Kind == parse.Mapping && takesMapping:
		return pairTexts(v)
	case v.Kind == parse.Mapping && form != formScalar:
		return nil, v.Errorf("%s: give a value or a list, not a mapping", v.Key)
	case v.Kind == parse.Text && form == formCommand && strings.TrimSpace(v.Text) != "":
		return parse.ShellCommand(v.Text), nil
	case v.Kind != parse.List || form == formScalar:
		text, err := scalarText(v.Key, v)
		return []string{text}, err
	}
	var texts []string
	for _, item := range v.Items {
		text, err := scalarText(v.Key, item)
		if err != nil {
			return nil, err
		}
		texts = append(texts, text)
	}
	if form == formJoined {
		return []string{strings.Join(texts, ",")}, nil
	}
	return texts, nil
}

func pairTexts(mapping parse.Value) (texts []string, err error) {
	for _, item := range mapping.Items {
		text, err := scalarText(fmt.Sprintf("%s %.80q", mapping.Key, item.Key), item)
		switch {
		case strings.Contains(item.Key, "="):
			return nil, item.Errorf(`%s: a name contains "="; write NAME: value, or a list of NAME=value`, mapping.Key)
		case err != nil:
			return nil, err
		case hasFlagForm(mapping.Key, flagdef.FormExports) && strings.Contains(text, ","):
			return nil, item.Errorf("export %.80q: its value cannot contain a comma; set it in env instead", item.Key)
		case hasFlagForm(mapping.Key, flagdef.FormLabels):
			text = escapeLabel(text)
		}
		texts = append(texts, item.Key+"="+text)
	}
	return texts, nil
}

// escapeLabel escapes the commas in the value of a label, at which the flag would split it.
func escapeLabel(value string) string { return strings.ReplaceAll(value, ",", `\,`) }

// scalarText returns the text of a value. subject names it in errors.
func scalarText(subject string, v parse.Value) (string, error) {
	switch {
	case v.Kind == parse.Text:
		return v.Text, nil
	case v.Kind == parse.Null && v.Text == "":
		return "", v.Errorf(`%s has no value; specify one, or "" for an empty string`, subject)
	case v.Kind == parse.Null:
		return "", v.Errorf("%s: in YAML, %s means no value; write %[2]q if you mean the string", subject, v.Text)
	}
	return "", v.Errorf(`%s: give a single value; quote it if it contains brackets, braces or ": "`, subject)
}
