package setup

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// An envFile is a file that a unit names in EnvironmentFile=: see systemd.exec(5). The last
// assignment of a variable wins.
type envFile struct {
	text        string
	assignments []assignment
}

// An assignment is a variable of an envFile. text[start:end] has its name and its value.
type assignment struct {
	name, value string
	start, end  int
}

// The grammar of an envFile. A value is any number of quoted parts, which may span lines, and then
// an unquoted rest. A comment takes a whole line, and so does any other text without "=".
const (
	quotedPart   = `[ \t]*(?:'[^']*'|"(?:[^"\\]|\\.)*")`
	unquotedRest = `(?:[ \t]*(?:[^ \t\r\n\\]|\\.?))*`
	nameAndValue = `([^ \t\r\n#;][^=\r\n]*?)[ \t]*=((?:` + quotedPart + `)*)[ \t]*(` + unquotedRest + `)`
	statement    = `(?s)` + nameAndValue + `|[^ \t\r\n][^\r\n]*`
)

// readEnvFile reads the bytes as they are, since systemd knows neither UTF-16 nor byte order marks.
func (r *run) readEnvFile(name string) (envFile, error) {
	text, err := r.readBytes(name)
	if err != nil {
		return envFile{}, err
	}
	f, err := parseEnvFile(text)
	if err != nil {
		return f, fmt.Errorf("cannot use %s: %w", name, err)
	}
	for _, a := range f.assignments {
		if strings.HasPrefix(a.name, "export ") || strings.HasPrefix(a.name, "\uFEFF") {
			r.c.Warn(fmt.Sprintf("systemd ignores the variable %+.80q in %s; remove what precedes its name", a.name, name))
		}
	}
	return f, nil
}

// parseEnvFile refuses a text that systemd would not read as its author meant it.
func parseEnvFile(text string) (envFile, error) {
	f := envFile{text: text}
	// Before version 254, a backslash continues a comment, and so hides the next line.
	hidesAssignment := regexp.MustCompile(`^[#;][^\r\n]*\\[\r\n][ \t]*[^\s#;]`)
	for _, at := range regexp.MustCompile(statement).FindAllStringSubmatchIndex(text, -1) {
		start, end := at[0], at[1]
		var name, quoted, rest string
		if at[2] >= 0 {
			name, quoted, rest = text[at[2]:at[3]], text[at[4]:at[5]], text[at[6]:at[7]]
		}
		problem := ""
		switch {
		case strings.Contains(text[start:end], "\x00"), !utf8.ValidString(name + quoted + rest):
			problem = "is not UTF-8, so systemd ignores the file; save it as UTF-8"
		case strings.IndexAny(rest, `'"`) == 0:
			problem = "has a quotation mark that is never closed; close it"
		case hidesAssignment.MatchString(text[start:]):
			problem = "is a comment that ends with a backslash, so some versions of systemd ignore the next line; remove the backslash"
		case name != "":
			f.assignments = append(f.assignments, assignment{name, unquote(quoted, rest), start, end})
		}
		if problem != "" {
			return envFile{}, fmt.Errorf("line %d %s", 1+strings.Count(text[:start], "\n"), problem)
		}
	}
	return f, nil
}

// unquote returns the value that some quoted parts and an unquoted rest stand for.
func unquote(quoted, rest string) string {
	inDoubleQuotes := strings.NewReplacer(`\"`, `"`, `\\`, `\`, "\\`", "`", `\$`, `$`, "\\\n", "")
	value := regexp.MustCompile(`(?s)`+quotedPart).ReplaceAllStringFunc(quoted, func(part string) string {
		part = strings.TrimLeft(part, blanks)
		if part[0] == '\'' {
			return part[1 : len(part)-1]
		}
		return inDoubleQuotes.Replace(part[1 : len(part)-1])
	})
	return value + regexp.MustCompile(`\\(?:[\r\n]|(.?))`).ReplaceAllString(rest, "$1")
}

// lookUp returns the assignment of a variable that takes effect.
func (f envFile) lookUp(name string) (found assignment, ok bool) {
	for _, a := range f.assignments {
		if a.name == name {
			found, ok = a, true
		}
	}
	return found, ok
}

// with returns the text in which a variable has another value, which must be quoted already. All
// other bytes stay as they are.
func (f envFile) with(s setting) string {
	line := s.key + "=" + s.value
	if old, ok := f.lookUp(s.key); ok {
		return f.text[:old.start] + line + f.text[old.end:]
	}
	// The blank line ends a last value that a backslash continues.
	return strings.TrimSuffix(f.text, "\n") + "\n\n" + line + "\n"
}
