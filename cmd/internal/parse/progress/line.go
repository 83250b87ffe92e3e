package progress

import (
	"cmp"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A line is split into words, a named phase is taken out, and fromStep finds the step in the rest:
//
//	LINE                      RESULT
//	1200 eval                 step 1200, phase eval
//	loss=0.3 step=1,200/5000  step 1200, by its name
//	epoch 3                   step 3, since the line has no other number
//	epoch 3 loss 0.3          unreadable, since epoch is one of vagueNames
//	3 1200                    unreadable, since either number could be the step

// number matches 1200, 1,200, 1_200, 1200.0 and 1.2e3. Its bounds keep the arithmetic small.
const number = `\+?(?:\d{1,3}(?:[,_]\d{3}){1,6}|\d{1,128})(?:\.\d{0,40})?(?:[eE][+-]?\d{1,2})?`

var (
	phaseForm = lazily(`^[A-Za-z][A-Za-z0-9_.-]{0,63}$`)
	// countForm matches a step, which a total may follow.
	countForm = lazily(`^(` + number + `)(?:/(?:` + number + `|\?|None))?$`)
	// ofTotal matches the other ways to write 12/1000.
	ofTotal = lazily(`(\d)(?: of | ?/ ?)(\d)`)
	// scalar matches a number as PyTorch, NumPy, JAX and TensorFlow print it.
	scalar = lazily(`(?i)(?:\w+\.)?(?:tensor|array|u?int\d*|float\d*)\( ?\[?([\d.e+]+)\]?(?:, \w+=(?:[^()]|\(\))*)?\)`)
	// bar matches the count in a progress bar of tqdm or Keras.
	bar = lazily(`(?:^| )(\d+)(?:/\d+|it) [\[━]`)
	// punctuation and comma separate words. A comma before a digit is part of a number.
	punctuation = lazily(`[=:;|"'{}\[\]()]`)
	comma       = lazily(`,(\D|$)`)
	// escape matches the colours and movements of terminals.
	escape = lazily(`\x1b\[[0-9;?]*[A-Za-z]`)
)

// lazily compiles an expression at its first use, so that it does not slow down every start.
func lazily(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// stepNames are the names that mark the step among other numbers, the preferred one first.
var stepNames = []string{"global_step", "step", "train_step", "current_step", "iteration", "iter", "batch_idx"}

// vagueNames mark the step only in a line without another number. Else they may name a total, a
// size or a coarser count.
var vagueNames = []string{"steps", "iterations", "it", "batch", "epoch", "progress"}

// clean returns a text without invisible characters, and with one space between its words.
func clean(text string) string {
	if strings.Contains(text, "\x1b") {
		text = escape().ReplaceAllString(text, "")
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "\ufeff", "")), " ")
}

// parseLine parses one report.
func parseLine(line string) (r Report, ok bool) {
	line = clean(line)
	if phaseForm().MatchString(line) {
		return Report{Phase: line}, true
	}
	words := wordsOf(line)
	if at := findName(words, "phase"); at >= 0 {
		switch phase := words[at+1]; {
		case phase == "null" || phase == "None" || countForm().MatchString(phase): // It names no phase.
		case phaseForm().MatchString(phase):
			r.Phase = phase
		default:
			return Report{}, false
		}
		words = slices.Delete(words, at, at+2)
		if len(words) == 0 {
			return r, r.Phase != ""
		}
	}
	stepAndRest := fromStep(line, words)
	if len(stepAndRest) == 0 {
		return Report{}, false
	}
	r.Step, r.HasStep = parseCount(stepAndRest[0])
	if !r.HasStep {
		return Report{}, false
	}
	if len(stepAndRest) != 2 || strings.HasPrefix(line, "{") {
		return r, true
	}
	// Exactly one word follows the step.
	if phaseForm().MatchString(stepAndRest[1]) {
		r.Phase = cmp.Or(r.Phase, stepAndRest[1])
		return r, true
	}
	_, isCount := parseCount(stepAndRest[1]) // "step 1 200" may mean 1200
	isStepNamed := len(stepAndRest) < len(words)
	return r, isStepNamed && !isCount
}

// wordsOf splits a line into names and numbers.
func wordsOf(line string) []string {
	// An empty value needs a word, or the next name would be taken for the value.
	line = strings.ReplaceAll(line, `""`, "null")
	line = strings.ReplaceAll(line, `''`, "null")
	line = scalar().ReplaceAllString(line, "$1")
	line = ofTotal().ReplaceAllString(line, "$1/$2")
	line = comma().ReplaceAllString(line, " $1")
	line = punctuation().ReplaceAllString(line, " ")
	return strings.Fields(line)
}

// fromStep returns the step and the words after it, or nil if the step is ambiguous. It tries, in
// order: one of stepNames, a batch beside an epoch, a progress bar, a vague name, the first word.
func fromStep(line string, words []string) []string {
	if at := findName(words, stepNames...); at >= 0 {
		return afterName(words, at)
	}
	if at := findName(words, "batch"); at >= 0 && findName(words, "epoch") >= 0 {
		return afterName(words, at)
	}
	if match := bar().FindStringSubmatch(line); match != nil {
		return match[1:]
	}
	if len(words) == 2 && findName(words, vagueNames...) == 0 {
		return words[1:]
	}
	if len(words) <= 2 || areNamedValues(words[1:]) {
		return words
	}
	return nil
}

// afterName returns the words after the name words[at], or nil if the name recurs with another
// count. That happens if a program appends reports without line ends; the first count is stale.
func afterName(words []string, at int) []string {
	for i := at + 2; i < len(words)-1; i++ {
		name := strings.TrimLeft(words[i], "0123456789.") // the number before it may end without a space
		if strings.EqualFold(name, words[at]) && words[i+1] != words[at+1] && countForm().MatchString(words[i+1]) {
			return nil
		}
	}
	return words[at+1:]
}

// findName tries the names in order, and returns the index of a match before the last word, or -1.
func findName(words []string, names ...string) int {
	for _, name := range names {
		at := slices.IndexFunc(words, func(word string) bool { return strings.EqualFold(word, name) })
		if at >= 0 && at < len(words)-1 {
			return at
		}
	}
	return -1
}

// areNamedValues reports whether words are pairs such as "loss 0.3", with distinct names.
func areNamedValues(words []string) bool {
	seen := map[string]bool{}
	for pair := range slices.Chunk(words, 2) {
		if len(pair) < 2 || !phaseForm().MatchString(pair[0]) || phaseForm().MatchString(pair[1]) || seen[pair[0]] {
			return false
		}
		seen[pair[0]] = true
	}
	return true
}

// parseCount parses a whole number below 2^63. A fraction is no step: 1.200 may mean 1200, and 0.5
// half of the work.
func parseCount(word string) (step uint64, ok bool) {
	match := countForm().FindStringSubmatch(word)
	if match == nil {
		return 0, false
	}
	n, ok := new(big.Rat).SetString(strings.ReplaceAll(strings.ReplaceAll(match[1], ",", ""), "_", ""))
	if !ok || !n.IsInt() || !n.Num().IsInt64() {
		return 0, false
	}
	return n.Num().Uint64(), true
}
