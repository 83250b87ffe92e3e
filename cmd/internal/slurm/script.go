package slurm

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A batch script begins with #!, and has its directives before the first command:
//
//	#SBATCH --nodes=2 -J "two words"   # options of sbatch
//	#MUSTER --max-restarts 5           # flags of muster submit; to Slurm this is a comment
//
// A directive begins in the first column. Quotes group words, a backslash protects the next
// character, nothing expands, and any other # begins a comment.
//
// A directive that may not be read as its author meant it gets a note, and no refusal: Slurm runs
// such scripts too.

// A Script is a batch script with its directives.
type Script struct {
	// Text is the script with any byte order mark removed, since the kernel would not run it with one.
	Text     string
	Settings Settings
	// Muster has the #MUSTER lines.
	Muster []Directive
	// Foreign is the position of the first #PBS or #BSUB line, which Slurm would translate; or empty.
	Foreign string
	// Notes are for the user.
	Notes []string
}

// A Directive holds the words that follow the keyword of a line, such as #MUSTER.
type Directive struct {
	Origin string // such as "job.sh:3"
	Words  []string
}

// ReadScript checks a script and reads its directives. name is only for errors.
func ReadScript(name, text string) (Script, error) {
	s := Script{Text: strings.TrimPrefix(text, "\ufeff")}
	if err := checkScript(name, s.Text); err != nil {
		return Script{}, err
	}
	number := 0
	for line := range strings.Lines(s.Text) {
		number++
		if isCommand(line) {
			break
		}
		if err := s.readLine(fmt.Sprintf("%s:%d", name, number), line); err != nil {
			return Script{}, err
		}
	}
	s.Notes = append(s.Notes, strayDirectives(name, s.Text)...)
	return s, nil
}

// WrapScript returns the script for the value of --wrap, in which no directive counts.
func WrapScript(command string) Script {
	s := Script{Text: "#!/bin/sh\n" + command + "\n"}
	if HasMusterLine(command) {
		s.Notes = []string{"warning: #MUSTER has no effect in --wrap: submit a script with that line"}
	}
	return s
}

// isCommand reports whether a line is neither blank nor a comment.
func isCommand(line string) bool {
	text := strings.TrimSpace(line)
	return text != "" && text[0] != '#'
}

// checkScript refuses a text that no host could run as its author meant it.
func checkScript(name, text string) error {
	lineOf := func(offset int) string { return fmt.Sprintf("%s:%d", name, 1+strings.Count(text[:offset], "\n")) }
	firstLine, _, _ := strings.Cut(text, "\n")
	switch {
	case strings.TrimSpace(text) == "":
		return errorAt(name, "the script is empty")
	case strings.HasPrefix(text, "\xff\xfe"), strings.HasPrefix(text, "\xfe\xff"):
		return errorAt(lineOf(0), "the script is in UTF-16: save it as UTF-8")
	case !strings.HasPrefix(text, "#!") && strings.Contains(firstLine, "\x00"):
		return errorAt(lineOf(0), "this is not a batch script: it is binary, or UTF-16 without a byte order mark; submit a text in UTF-8")
	case !strings.HasPrefix(text, "#!"):
		return errorAt(lineOf(0), "this is not a batch script: begin it with #! and an interpreter, such as #!/bin/bash")
	case strings.Contains(text, "\x00"):
		return errorAt(lineOf(strings.Index(text, "\x00")), "the script has a NUL byte: keep binary data in another file")
	case strings.Contains(text, "\r\n"):
		return errorAt(lineOf(strings.Index(text, "\r\n")),
			"the script has DOS line breaks (CR LF), which a shell misreads: convert it with dos2unix")
	case strings.Contains(firstLine, "\r"):
		return errorAt(lineOf(0), "the lines of the script end with CR: save it with LF")
	}
	return nil
}

func (s *Script) readLine(origin, line string) error {
	if s.Foreign == "" && (strings.HasPrefix(line, "#PBS") || strings.HasPrefix(line, "#BSUB")) {
		s.Foreign = origin
	}
	keywords := []string{"#MUSTER", "#SBATCH", "#SLURM"} // Slurm still accepts the old #SLURM
	i := slices.IndexFunc(keywords, func(keyword string) bool { return strings.HasPrefix(line, keyword) })
	if i < 0 {
		return nil
	}
	words, err := s.readWords(origin, line[len(keywords[i]):])
	if err != nil {
		return errorAt(origin, "%w", err)
	}
	if keywords[i] == "#MUSTER" {
		s.Muster = append(s.Muster, Directive{origin, words})
		return nil
	}
	settings, others, err := SbatchOptions().Parse(words, origin)
	s.Settings = append(s.Settings, settings...)
	switch {
	case err != nil || len(others) == 0:
		return err
	case others[0] == "hetjob" || others[0] == "packjob":
		return errorAt(origin, "Muster does not support heterogeneous jobs: use a job file with roles")
	}
	return errorAt(origin, "invalid directive %.80q: put a value with spaces in plain quotes, and a comment after #", others[0])
}

// readWords returns the words of a directive.
func (s *Script) readWords(origin, line string) ([]string, error) {
	words, isCut, err := splitDirective(line)
	if err != nil {
		return nil, err
	}
	if isCut {
		s.notef("%s: the # after %.80q starts a comment: put the value in quotes if the # is part of it",
			origin, words[len(words)-1])
	}
	return words, nil
}

func (s *Script) notef(format string, args ...any) {
	s.Notes = append(s.Notes, "warning: "+fmt.Sprintf(format, args...))
}

// splitDirective splits a line into words. As under Slurm, a final backslash is dropped. isCut
// means that a comment begins within the last word, as in registry#image.
//
// The words must be UTF-8, which is all that a spec can store. Comments, like the commands of the
// script, may have any encoding.
func splitDirective(line string) (words []string, isCut bool, _ error) {
	var word strings.Builder
	var quote rune
	inWord, isEscaped := false, false
	line = strings.TrimRight(line, "\\\n") + " " // the added space ends the last word
	for i, r := range line {
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(line[i:], "\uFFFD"):
			return nil, false, fmt.Errorf("the byte %#x after %.80q is not UTF-8: save the script as UTF-8", line[i], line[:i])
		case isEscaped:
			word.WriteRune(r)
			isEscaped = false
		case r == '\\':
			inWord, isEscaped = true, true
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '"' || r == '\'':
			inWord, quote = true, r
		case r == '#' || unicode.IsSpace(r):
			if inWord {
				words = append(words, word.String())
			}
			if r == '#' {
				return words, inWord, nil
			}
			inWord = false
			word.Reset()
		default:
			inWord = true
			word.WriteRune(r)
		}
	}
	if quote != 0 {
		return nil, false, fmt.Errorf("the quote %c is not closed", quote)
	}
	return words, false, nil
}
