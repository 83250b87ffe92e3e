package setup

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"muster/transport/smallfile"
)

// An envFile is a file that a unit names in EnvironmentFile=. It differs from a shell script:
//
//   - Blanks may surround a name and its value, and a line without "=" is ignored.
//   - A comment begins with "#" or ";", and only at the start of a line.
//   - A value is any number of quoted parts, which may span lines, and then an unquoted rest.
//   - A quotation mark that is never closed quotes the rest of the file.
//
// The last assignment of a variable wins.
type envFile struct {
	text string
	// continuesComments makes a backslash continue a comment on the next line, as before systemd 254.
	continuesComments bool
}

// An assignment is a variable of an envFile. text[start:end] has its name and its value.
type assignment struct {
	name, value string
	start, end  int
}

const (
	lineBreaks = "\r\n"
	blanks     = " \t"
)

// readEnvFile reads the bytes as they are, since systemd knows neither UTF-16 nor byte order marks.
func (r *run) readEnvFile(name string) (envFile, error) {
	text, err := r.readBytes(name)
	if err != nil {
		return envFile{}, err
	}
	f := envFile{text: text}
	if strings.Contains(text, "\\\n") {
		out, _ := r.execute(r.cmd.Context(), nil, "systemctl", "--version") // Without an answer, assume a recent version.
		version, err := strconv.Atoi(regexp.MustCompile(`\d+`).FindString(out))
		f.continuesComments = err == nil && version < 254
	}
	isInvalid := func(a assignment) bool { return !utf8.ValidString(a.name + a.value) }
	if strings.Contains(text, "\x00") || slices.ContainsFunc(f.assignments(), isInvalid) {
		return envFile{}, fmt.Errorf("cannot use %s: it is not UTF-8, so systemd ignores it; save it as UTF-8", name)
	}
	for _, a := range f.assignments() {
		if strings.HasPrefix(a.name, "export ") || smallfile.Text(a.name) != a.name {
			r.c.Warn(fmt.Sprintf("systemd ignores the variable %+.80q in %s; remove what precedes its name", a.name, name))
		}
	}
	return f, nil
}

func (f envFile) assignments() (all []assignment) {
	for at := 0; ; {
		at = skip(f.text, at, blanks+lineBreaks)
		if at == len(f.text) {
			return all
		}
		if f.text[at] == '#' || f.text[at] == ';' {
			at = f.endOfComment(at)
			continue
		}
		start := at
		at = find(f.text, at+1, "="+lineBreaks)
		if strings.HasPrefix(f.text[at:], "=") {
			a := assignment{name: strings.TrimRight(f.text[start:at], blanks), start: start}
			a.value, a.end, at = f.valueAt(at + 1)
			all = append(all, a)
		}
	}
}

func (f envFile) endOfComment(at int) int {
	if !f.continuesComments {
		return find(f.text, at, lineBreaks)
	}
	for {
		at = find(f.text, at, `\`+lineBreaks)
		if !strings.HasPrefix(f.text[at:], `\`) {
			return at
		}
		at = min(at+2, len(f.text))
	}
}

// valueAt reads the value that begins at an offset. next is where reading goes on. end is the same,
// unless a quotation mark is never closed: a new value must not replace the rest of the file then.
func (f envFile) valueAt(at int) (value string, end, next int) {
	var parts strings.Builder
	for {
		at = skip(f.text, at, blanks)
		if at == len(f.text) || (f.text[at] != '"' && f.text[at] != '\'') {
			break
		}
		part, closing := quotedPart(f.text, at)
		parts.WriteString(part)
		if closing == len(f.text) {
			return parts.String(), find(f.text, at, lineBreaks), closing
		}
		at = closing + 1
	}
	rest, end := unquotedRest(f.text, at)
	return parts.String() + rest, end, end
}

// quotedPart reads from a quotation mark to the closing one, or to the end of the text.
func quotedPart(text string, at int) (part string, closing int) {
	mark := text[at]
	var read []byte
	for at++; at < len(text) && text[at] != mark; at++ {
		if text[at] != '\\' || mark == '\'' {
			read = append(read, text[at])
			continue
		}
		at++
		switch {
		case at == len(text):
			return string(read), at
		case strings.IndexByte("\"\\`$", text[at]) >= 0:
			read = append(read, text[at])
		case text[at] != '\n':
			read = append(read, '\\', text[at])
		}
	}
	return string(read), at
}

// unquotedRest reads to the end of a line. A backslash continues the line, or protects a character.
func unquotedRest(text string, at int) (rest string, end int) {
	var read []byte
	for {
		end = find(text, at, `\`+lineBreaks)
		if !strings.HasPrefix(text[end:], `\`) {
			return string(read) + strings.TrimRight(text[at:end], blanks), end
		}
		read = append(read, text[at:end]...)
		at = min(end+2, len(text))
		read = append(read, strings.Trim(text[end+1:at], lineBreaks)...)
	}
}

// skip returns the first offset, from at on, that has none of the characters.
func skip(text string, at int, characters string) int {
	return len(text) - len(strings.TrimLeft(text[at:], characters))
}

// find returns the first offset, from at on, that has one of the characters, or else the end.
func find(text string, at int, characters string) int {
	if i := strings.IndexAny(text[at:], characters); i >= 0 {
		return at + i
	}
	return len(text)
}

// lookUp returns the assignment of a variable that takes effect.
func (f envFile) lookUp(name string) (found assignment, ok bool) {
	for _, a := range f.assignments() {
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
		// To systemd, a remark after the value is part of it. On a line of its own, it is a comment.
		if remark := regexp.MustCompile(`[ \t](#[^"'\\\r\n]*)$`).FindStringSubmatch(f.text[old.start:old.end]); remark != nil {
			line += lineBreakOf(f.text) + remark[1]
		}
		f.text = f.text[:old.start] + line + f.text[old.end:]
		if last, _ := f.lookUp(s.key); last.start > old.start { // An open quotation mark has hidden it.
			return f.with(s)
		}
		return f.text
	}
	line += lineBreakOf(f.text)
	appended := envFile{withFinalLineBreak(f.text) + line, f.continuesComments}
	if _, ok := appended.lookUp(s.key); ok {
		return appended.text
	}
	return line + f.text // The file ends within a value or a comment, which would swallow the line.
}
