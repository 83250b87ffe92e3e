package puller

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"muster/transport/smallfile"
)

// Unlike an OCI image, a root file system has no manifest with variables and an entry point. Enroot
// and Apptainer store these in scripts inside the tree. The puller runs no script, so it takes only
// the assignments that need no command or condition. Package container later runs Apptainer's.

const (
	apptainerRun = "/.singularity.d/runscript"
	enrootRun    = "/etc/rc"
	defaultPath  = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// IsOfApptainer reports whether the image has Apptainer's scripts.
func (r Result) IsOfApptainer() bool { return slices.Equal(r.Entrypoint, []string{apptainerRun}) }

// readSettings reads the settings of the unpacked tree, in Apptainer's format or else in enroot's.
func readSettings() (Result, error) {
	var result Result
	env := variables{}
	if readText(apptainerRun) != "" {
		result.Entrypoint = []string{apptainerRun}
		env["PATH"] = defaultPath
		// These scripts have the image's variables. The others in that directory set up Apptainer itself.
		for _, name := range []string{"10-docker", "10-docker2singularity", "90-environment", "91-environment"} {
			if err := env.readScript(readText("/.singularity.d/env/" + name + ".sh")); err != nil {
				return Result{}, err
			}
		}
	} else {
		env.readList(readText("/etc/environment"))
		if script := readText(enrootRun); script != "" {
			result.Entrypoint = []string{"/bin/sh", enrootRun}
			if dir := regexp.MustCompile(`(?m)^cd "(/[^"$]*)"`).FindStringSubmatch(script); dir != nil {
				result.WorkingDir = dir[1]
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		result.Env = append(result.Env, name+"="+env[name])
	}
	return result, nil
}

// readText returns the content of a small regular file of the image, or "" after any error.
func readText(name string) string {
	resolved, err := resolve(name)
	if err != nil {
		return ""
	}
	if info, err := os.Lstat(resolved); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text, _ := smallfile.ReadLenient(resolved)
	return text
}

type variables map[string]string

// readList reads lines of NAME=VALUE. Enroot writes bare values, and distributions quote them.
func (v variables) readList(text string) {
	assignment := regexp.MustCompile(`(?m)^(\w+)=(?:"(.*)"|'(.*)'|(.*))$`)
	for _, parts := range assignment.FindAllStringSubmatch(text, -1) {
		v[parts[1]] = cmp.Or(parts[2:]...) // the double-quoted, single-quoted or bare value
	}
}

// readScript applies the assignments at the start of each line, except within blocks such as if.
func (v variables) readScript(text string) error {
	assignment := regexp.MustCompile(`^\s*(?:export\s+)?(\w+)=`)
	opensBlock := regexp.MustCompile(`^\s*(if|case|for|while|until)\s|\{\s*$`)
	closesBlock := regexp.MustCompile(`(^|;)\s*(fi|esac|done|\})(\s|;|$)`)
	shell := expander{variables: v, reference: regexp.MustCompile(`^(?:(\w+)|\{(\w+)(\}|:-|:\+))`)}
	depth := 0
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", "")) {
		if opensBlock.MatchString(line) {
			depth++
		}
		for depth == 0 && assignment.MatchString(line) {
			parts := assignment.FindStringSubmatch(line)
			name := parts[1]
			shell.target = name
			shell.rest = line[len(parts[0]):] + "\n" // the newline ends the last word
			shell.hasFailed = false
			value := shell.readUntil(" \t\n;", 0)
			if shell.hasFailed {
				break
			}
			v[name] = value
			line = shell.rest
		}
		if depth > 0 && closesBlock.MatchString(line) {
			depth--
		}
	}
	if shell.expandedBytes > maxSettingsBytes {
		return errBadSettings
	}
	return nil
}

// expander evaluates a word of the shell with quotes, $A, ${A}, ${A:-B} and ${A:+B}.
type expander struct {
	variables
	reference     *regexp.Regexp
	target        string // the name of the variable being assigned
	rest          string
	hasFailed     bool // the word cannot be evaluated, so its assignment is skipped
	expandedBytes int
}

const maxNesting = 16

// readUntil consumes e.rest through the first of the characters in ends, and returns the expanded
// text before it. It sets hasFailed at a backquote, at a limit, or if no end is found.
func (e *expander) readUntil(ends string, nesting int) string {
	var word strings.Builder
	for e.rest != "" && !e.hasFailed && nesting < maxNesting && e.expandedBytes <= maxSettingsBytes {
		piece := e.rest[:1]
		e.rest = e.rest[1:]
		inDoubleQuotes := ends == `"`
		isEscape := piece == `\` && e.rest != "" && (!inDoubleQuotes || strings.Contains("\\\"$`", e.rest[:1]))
		switch {
		case strings.Contains(ends, piece):
			return word.String()
		case ends == "'": // within single quotes, every character is literal
		case isEscape:
			piece, e.rest = e.rest[:1], e.rest[1:]
		case piece == `"`, piece == "'" && !inDoubleQuotes:
			piece = e.readUntil(piece, nesting+1)
		case piece == "$":
			piece = e.readReference(nesting + 1)
		case piece == "`":
			e.hasFailed = true
		}
		word.WriteString(piece)
	}
	e.hasFailed = true
	return ""
}

// readReference consumes the text after a dollar sign, and returns its value.
func (e *expander) readReference(nesting int) string {
	parts := e.reference.FindStringSubmatch(e.rest)
	if parts == nil {
		e.hasFailed = true
		return ""
	}
	e.rest = e.rest[len(parts[0]):]
	name := parts[1] + parts[2] // without braces or with them; the other part is empty
	operator := parts[3]
	value, isKnown := e.variables[name]
	e.expandedBytes += len(value)
	switch operator {
	case ":-":
		return cmp.Or(value, e.readUntil("}", nesting))
	case ":+":
		alternative := e.readUntil("}", nesting)
		if value != "" {
			return alternative
		}
	default:
		// A list that grows, as in A=$A:/b, and any *PATH may begin empty. Any other unknown variable,
		// such as HOME, has its value only in the job, so the assignment is skipped.
		mayBeEmpty := name == e.target || strings.HasSuffix(name, "PATH")
		e.hasFailed = !isKnown && !mayBeEmpty
	}
	return value
}
