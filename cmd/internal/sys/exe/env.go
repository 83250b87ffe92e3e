package exe

import (
	"path/filepath"
	"slices"
	"strings"
)

// BehindEnv returns the command that env(1) runs, with its variables and directory, and the names
// of the variables that env changes. It returns c unchanged if c is not env, or has options other
// than -u and -C. After -i, for example, the program may lack the variables of its rank.
func BehindEnv(c Command) (command Command, changed []string) {
	if filepath.Base(c.Program) != "env" {
		return c, nil
	}
	command = c
	unset := func(name string) {
		changed = append(changed, name)
		hasName := func(v string) bool { return strings.HasPrefix(v, name+"=") }
		command.Env = slices.DeleteFunc(slices.Clone(command.Env), hasName)
	}
	for i := 0; i < len(c.Args); i++ {
		word := c.Args[i]
		name, value, hasValue := strings.Cut(word, "=")
		switch isOption := strings.HasPrefix(word, "-"); {
		case word == "--":
			continue
		case !isOption && hasValue:
			unset(name)
			command.Env = append(command.Env, word)
			continue
		case !isOption:
			command.Program, command.Args = word, c.Args[i+1:]
			inner, more := BehindEnv(command)
			return inner, append(changed, more...)
		case len(word) > 2 && word[1] != '-': // -uNAME
			name, value = word[:2], word[2:]
		case !hasValue && i+1 < len(c.Args): // -u NAME, or --unset NAME
			i++
			value = c.Args[i]
		}
		switch name {
		case "-u", "--unset":
			unset(value)
		case "-C", "--chdir":
			command.WorkingDirectory = PathFrom(c.WorkingDirectory, value)
		default:
			return c, nil
		}
	}
	return c, nil
}

// PathFrom returns the file that a path means in a working directory.
func PathFrom(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// ValueOf returns the value of a variable; empty if env lacks it.
func ValueOf(env []string, name string) string {
	for _, v := range env {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}
