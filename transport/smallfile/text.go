package smallfile

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrEncoding is in the chain of each error about an encoding. Those errors show nothing of the
// text, which may be a secret.
var ErrEncoding = errors.New("save the file as UTF-8")

// Text returns the content of a file or a variable in UTF-8, without byte order marks. The content
// must be UTF-8, or UTF-16 with its mark.
func Text(content string) (string, error) {
	text, err := LenientText(content)
	for i, line := range strings.Split(text, "\n") {
		if !utf8.ValidString(line) {
			return "", fmt.Errorf("line %d is not UTF-8; %w", i+1, ErrEncoding)
		}
	}
	return text, err
}

// LenientText is Text for formats that allow any bytes in comments or file names, such as PEM and
// .gitignore. Bytes that are not UTF-8 stay as they are.
func LenientText(content string) (string, error) {
	text, _, err := transform.String(decoder(), content)
	isUTF16 := strings.HasPrefix(content, "\xff\xfe") || strings.HasPrefix(content, "\xfe\xff")
	// The decoder replaces invalid UTF-16 without an error. A shell's $(cat FILE) drops the NUL of
	// each ASCII character, and the remaining bytes would pair up as other characters.
	isDamaged := strings.ContainsRune(text, utf8.RuneError) || (text != "" && !strings.Contains(content, "\x00"))
	switch {
	case err != nil:
		return "", err
	case strings.Contains(text, "\x00"):
		return "", fmt.Errorf("the text has a NUL byte, so it is binary, UTF-32, or UTF-16 without a byte order mark; %w", ErrEncoding)
	case isUTF16 && isDamaged:
		return "", fmt.Errorf("the text has the byte order mark of UTF-16, but is not valid UTF-16; %w", ErrEncoding)
	}
	// Files that were joined have a mark at the start of each part.
	return strings.ReplaceAll(text, "\uFEFF", ""), nil
}

// decoder converts UTF-16 that has its mark, and leaves all other bytes as they are.
func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }
