package slurm

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// A stray directive looks like one, but is only a comment, since it is indented or follows the
// first command. A lost #MUSTER line can leave a job public, so its near misses are stray too:
//
//	# MUSTER --private
//	#muster --private
//	#SBATCH --time=5 #MUSTER --private
//
// Two kinds of line are meant to have no effect, and get no note: those that a further # switches
// off, and the directives of another script in a here-document.

var (
	likeMusterLine = sync.OnceValue(func() *regexp.Regexp {
		const space = `[\s\pZ\x{feff}]`
		const before = `(^|[^#\s]` + space + `)` + space + `*`
		return regexp.MustCompile(before + `#!?` + space + `*(?i:MUSTER):?` + space + `*(--|` + space + `\p{Pd})`)
	})
	likeSbatchLine = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[\s\pZ\x{feff}]*#(?i:SBATCH)[\s\pZ]+\p{Pd}`)
	})
)

// HasMusterLine reports whether any line of a text looks like a #MUSTER line.
func HasMusterLine(text string) bool {
	for line := range strings.Lines(text) {
		if strings.Contains(line, "#") && likeMusterLine().MatchString(line) {
			return true
		}
	}
	return false
}

// strayDirectives returns one note for each keyword of which a script has stray directives.
func strayDirectives(name, text string) (notes []string) {
	muster := strayLines(text, "#MUSTER", likeMusterLine())
	if muster != nil {
		notes = append(notes, strayNote(name, "#MUSTER", muster))
	}
	sbatch := strayLines(text, "#SBATCH", likeSbatchLine())
	if sbatch != nil {
		notes = append(notes, strayNote(name, "#SBATCH", sbatch))
	}
	return notes
}

// strayLines returns the numbers of the lines that match a pattern, and are not read.
func strayLines(text, keyword string, pattern *regexp.Regexp) (numbers []int) {
	inHeader, inOtherHeader := true, false
	number, previous := 0, ""
	for line := range strings.Lines(text) {
		number++
		switch {
		case isCommand(line):
			inHeader, inOtherHeader = false, false
		case strings.Contains(previous, "<<") && strings.HasPrefix(strings.TrimSpace(line), "#!"):
			inOtherHeader = true
		}
		previous = line
		if inOtherHeader {
			continue
		}
		unread := line
		if inHeader && strings.HasPrefix(line, keyword) {
			unread = line[len("#"):] // its comment may have a second directive
		}
		if strings.Contains(unread, "#") && pattern.MatchString(unread) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

func strayNote(name, keyword string, numbers []int) string {
	subject := "this line has"
	if len(numbers) > 1 {
		subject = fmt.Sprintf("this line and %d more have", len(numbers)-1)
	}
	return fmt.Sprintf("warning: %s:%d: %s no effect as %s: a directive begins with exactly that word, "+
		"in the first column, above the first command", name, numbers[0], subject, keyword)
}
