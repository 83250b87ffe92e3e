package smallfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/text/transform"
)

// MaxBytes bounds a file. A system's bundle of authorities has about a quarter of that.
const MaxBytes = 1 << 20

// ErrTooLarge is in the chain of the error of a file that exceeds MaxBytes.
var ErrTooLarge = fmt.Errorf("the file has more than %d bytes; check that it is the right file", MaxBytes)

// Read returns the Text of a file. Errors are of type *fs.PathError.
func Read(path string) (string, error) { return read(path, Text) }

// ReadLenient returns the LenientText of a file. Errors are of type *fs.PathError.
func ReadLenient(path string) (string, error) { return read(path, LenientText) }

func read(path string, decode func(string) (string, error)) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	content, err := ReadAll(file, path)
	if err != nil {
		return "", err
	}
	text, err := decode(content)
	return text, readError(path, err)
}

// ReadAll returns the bytes of an input as they are. name is for errors.
func ReadAll(in io.Reader, name string) (string, error) {
	content, err := io.ReadAll(io.LimitReader(in, MaxBytes+1))
	if len(content) > MaxBytes {
		err = readError(name, ErrTooLarge)
	}
	if err != nil {
		return "", err
	}
	return string(content), nil
}

// FirstLine returns the first line of an input's Text that is not blank, without the space around
// it. It does not wait for the end of the input, which may be a terminal. name is for errors.
func FirstLine(in io.Reader, name string) (string, error) {
	limited := &io.LimitedReader{R: in, N: MaxBytes + 1}
	var content strings.Builder
	for lines := bufio.NewReader(transform.NewReader(limited, decoder())); ; {
		line, err := lines.ReadString('\n')
		content.WriteString(line)
		switch {
		case limited.N == 0:
			return "", readError(name, ErrTooLarge)
		case err != nil && !errors.Is(err, io.EOF):
			return "", err
		case err != nil || strings.TrimSpace(line) != "":
			// The decoder has replaced invalid UTF-16 by U+FFFD, which Text would accept.
			text, err := Text(strings.ReplaceAll(content.String(), "\uFFFD", "\x80"))
			return strings.TrimSpace(text), readError(name, err)
		}
	}
}

// readError adds the name of the input to an error that is not nil.
func readError(name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: "read", Path: name, Err: err}
}

// IsPipe reports whether a path leads to a pipe or a terminal. A second read of those finds
// nothing, or waits without an end, so callers that follow changes of a file must keep what they
// have.
func IsPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0
}
