package smallfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf16"
)

// MaxBytes bounds a file. A system's bundle of authorities has about a quarter of that.
const MaxBytes = 1 << 20

// ErrTooLarge is in the chain of the error of a file that exceeds MaxBytes.
var ErrTooLarge = fmt.Errorf("the file has more than %d bytes; check that it is the right file", MaxBytes)

// Read returns the Text of a file. Errors are of type *fs.PathError.
func Read(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	content, err := ReadAll(file, path)
	return Text(content), err
}

// ReadAll returns the bytes of an input as they are. name is for errors.
func ReadAll(in io.Reader, name string) (string, error) {
	content, err := io.ReadAll(io.LimitReader(in, MaxBytes+1))
	if len(content) > MaxBytes {
		err = tooLarge(name)
	}
	if err != nil {
		return "", err
	}
	return string(content), nil
}

// FirstLine returns the first line of an input's Text that is not blank, without the space around
// it. It does not wait for the end of the input, which may be a terminal. name is for errors.
func FirstLine(in io.Reader, name string) (string, error) {
	var content strings.Builder
	for lines := bufio.NewReader(io.LimitReader(in, MaxBytes+1)); ; {
		line, err := lines.ReadString('\n')
		content.WriteString(line)
		switch {
		case content.Len() > MaxBytes:
			return "", tooLarge(name)
		case err != nil && !errors.Is(err, io.EOF):
			return "", err
		case err != nil || strings.Trim(line, blank) != "":
			return strings.TrimSpace(Text(content.String())), nil
		}
	}
}

// blank has the bytes of a line with only white space and byte order marks, in UTF-8 or UTF-16.
// strings.Trim takes \uFFFD for the bytes of a mark in UTF-16, which are no UTF-8.
const blank = " \t\r\n\x00" + mark + "\uFFFD"

func tooLarge(name string) error { return &fs.PathError{Op: "read", Path: name, Err: ErrTooLarge} }

// The byte order mark in UTF-8, and in the two orders of UTF-16.
const mark, markLittle, markBig = "\uFEFF", "\xff\xfe", "\xfe\xff"

// Text returns the content of a file or a variable in UTF-8, without byte order marks. It
// recognises UTF-16 by a NUL in its first character, which must be ASCII. A shell's $(cat FILE)
// drops those NULs and leaves the mark.
func Text(content string) string {
	content = strings.TrimPrefix(strings.TrimPrefix(content, markLittle), markBig)
	if len(content) >= 2 && (content[0] == 0) != (content[1] == 0) {
		content = fromUTF16([]byte(content))
	}
	// Files that were joined have a mark at the start of each part.
	return strings.ReplaceAll(content, mark, "")
}

func fromUTF16(content []byte) string {
	var order binary.ByteOrder = binary.LittleEndian
	if content[0] == 0 {
		order = binary.BigEndian
	}
	units := make([]uint16, len(content)/2)
	for i := range units {
		units[i] = order.Uint16(content[2*i:])
	}
	return string(utf16.Decode(units))
}

// IsPipe reports whether a path leads to a pipe or a terminal. A second read of those finds
// nothing, or waits without an end, so callers that follow changes of a file must keep what they
// have.
func IsPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0
}
