package parse

import (
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"muster/transport/client"
)

// Export returns the variables of environ that the values of --export select. It reads the forms of
// sbatch, so a value cannot contain a comma.
func Export(lists, environ []string) (map[string]string, error) {
	if len(lists) == 0 {
		return client.Exportable(environ), nil
	}
	selected, named := map[string]string{}, map[string]string{}
	items := strings.Split(strings.Join(lists, ","), ",")
	for _, item := range items {
		name, value, hasValue := strings.Cut(item, "=")
		name = strings.TrimSpace(name)
		switch {
		case name == "" && (hasValue || len(items) == 1):
			return nil, Usagef("--export: a name is empty; give ALL, NONE, or a list of NAME and NAME=value")
		case name == "":
		case hasValue:
			named[name] = value
		case strings.EqualFold(name, "ALL"):
			selected = client.Exportable(environ)
		case strings.EqualFold(name, "NONE") && len(items) > 1:
			return nil, Usagef("--export NONE cannot be combined with other items; a list without ALL exports only the variables that it names")
		case strings.EqualFold(name, "NONE"):
		default:
			i := slices.IndexFunc(environ, func(v string) bool { return strings.HasPrefix(v, name+"=") })
			if i < 0 { // The item may be the rest of a value with a comma, so the error shortens it.
				return nil, Usagef("--export %.24q: your environment has no such variable; "+
					"export it first, and do the same for a variable whose value contains a comma", name)
			}
			named[name] = environ[i][len(name)+1:]
		}
	}
	maps.Copy(selected, named)
	return selected, nil
}

// scriptEndings mark the argument of an interpreter that names the job.
var scriptEndings = []string{".py", ".sh", ".jl", ".R", ".r", ".js", ".rb", ".pl", ".lua", ".ipynb"}

// NameOfCommand derives a valid world name from a command's script, Python module, or else program.
// For example, "python train.py" gives "train".
func NameOfCommand(command []string, maxRunes int) string {
	name := command[0]
	for i, arg := range command {
		if slices.Contains(scriptEndings, path.Ext(arg)) && !strings.ContainsAny(arg, " =\n") {
			name = strings.TrimSuffix(arg, path.Ext(arg))
			break
		}
		if i > 1 && command[i-1] == "-m" && strings.HasPrefix(path.Base(command[i-2]), "python") {
			name = arg[strings.LastIndex(arg, ".")+1:]
			break
		}
	}
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' }
	name = strings.Join(strings.FieldsFunc(path.Base(name), isSeparator), "-")
	runes := []rune(strings.TrimLeftFunc(name, func(r rune) bool { return !unicode.IsLetter(r) && r != '_' }))
	if len(runes) == 0 {
		return "job"
	}
	return string(runes[:min(len(runes), maxRunes)])
}
