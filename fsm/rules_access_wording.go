package fsm

import (
	"regexp"
	"strings"
)

// The conditions, causes and events of a personal job are stored as sentences, also by earlier
// releases. This file finds the places where they quote the job's program.

// quotation matches the words after which a stored sentence quotes a program. Each rule that words
// a sentence differently for a private world has an entry.
var quotation = regexp.MustCompile(strings.Join([]string{
	`(exited with code \d+|was ended by (SIG\w+|signal \d+))( after it was stopped by its host)?: `, // the last line
	`(ended(: out of memory)?|could not be started|could not start it|is not ready for it): `,       // Exit.failure
	`too few hosts can run [^:]*: `,                        // the same
	`(^|^on \S+: |actor \S+ |rank \d+( on \S+)? )failed: `, // the report of a member
	`no hang is detected: `,                                // a progress file
	`since step \d+( \(phase|:) `,                          // a phase, or the top of a stack
	`; (it|rank \d+) was in `,                              // a line of code
}, "|"))

// codeLocation matches the lines of code in the verdict on a hang, such as " (train.py:12)".
var codeLocation = regexp.MustCompile(` \(\S+:\d+( against \S+:\d+)?\)`)

// withoutQuotation returns a stored sentence up to the place where it quotes a program.
func withoutQuotation(sentence string) string {
	if !strings.Contains(sentence, ":") {
		return sentence
	}
	if at := quotation.FindStringIndex(sentence); at != nil {
		sentence = sentence[:at[1]] + privateText
	}
	return codeLocation.ReplaceAllLiteralString(sentence, "")
}

// withoutExecProgram removes the name of the program from the text of an event of KIND_EXEC.
func withoutExecProgram(text string) string {
	from, to := strings.IndexByte(text, '"'), strings.LastIndexByte(text, '"')
	if from < 0 {
		return text
	}
	return text[:from] + "a private command" + text[to+1:]
}
