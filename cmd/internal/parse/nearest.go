package parse

import (
	"slices"
	"strings"
)

// Nearest returns the first of the known words that the fewest typing errors turn into word.
func Nearest(word string, known []string) string {
	word = strings.ToLower(word[:min(len(word), 64)])
	return slices.MinFunc(known, func(a, b string) int { return editDistance(word, a) - editDistance(word, b) })
}

// IsTypo reports whether word is close enough to known that a user may have meant it.
func IsTypo(word, known string) bool {
	word = strings.ToLower(word[:min(len(word), 64)])
	const lettersPerMistake = 3
	isAbbreviation := strings.HasPrefix(known, word)
	return isAbbreviation || editDistance(word, known) <= max(1, len(word)/lettersPerMistake)
}

// editDistance counts the bytes to insert, delete, replace or swap with a neighbour.
func editDistance(a, b string) int {
	// d[i][j] is the distance between a[:i] and b[:j].
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			default:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-1][j-1])
				isSwap := i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]
				if isSwap {
					d[i][j] = min(d[i][j], 1+d[i-2][j-2])
				}
			}
		}
	}
	return d[len(a)][len(b)]
}
