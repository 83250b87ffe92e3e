package setup

import "strings"

const (
	lineBreaks = "\r\n"
	blanks     = " \t"
)

// quoteForSystemd returns the value of a variable that expands to exactly these words. systemd
// unquotes twice: when it reads the environment file, and when it splits the variable in ExecStart.
func quoteForSystemd(words []string) string {
	if len(words) == 0 {
		return ""
	}
	inWord := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	inFile := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "`", "\\`", `$`, `\$`)
	var quoted []string
	for _, word := range words {
		if word == "" || strings.ContainsAny(word, `'"\`+blanks+lineBreaks) {
			word = "'" + inWord.Replace(word) + "'"
		}
		quoted = append(quoted, word)
	}
	return `"` + inFile.Replace(strings.Join(quoted, " ")) + `"`
}

// splitAsSystemd returns the words to which the value of a variable expands in ExecStart. Unlike in
// a shell, a backslash also protects a character between single quotation marks.
func splitAsSystemd(value string) (words []string) {
	const separators = blanks + lineBreaks
	for at := skip(value, 0, separators); at < len(value); at = skip(value, at, separators) {
		var word []byte
		var mark byte // the quotation mark that is open
		for ; at < len(value) && (mark != 0 || strings.IndexByte(separators, value[at]) < 0); at++ {
			switch c := value[at]; {
			case c == '\\' && at+1 < len(value):
				at++
				word = append(word, value[at])
			case c == '\\':
			case mark != 0 && c == mark:
				mark = 0
			case mark == 0 && (c == '"' || c == '\''):
				mark = c
			default:
				word = append(word, c)
			}
		}
		words = append(words, string(word))
	}
	return words
}

// skip returns the first offset, from at on, that has none of the characters.
func skip(text string, at int, characters string) int {
	return len(text) - len(strings.TrimLeft(text[at:], characters))
}
