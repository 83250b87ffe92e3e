package smallfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var content []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		content = order.AppendUint16(content, unit)
	}
	return string(content)
}

// encodings returns the ways in which editors and shells save a text.
func encodings(text string) []string {
	const mark = "\uFEFF"
	return []string{text, mark + text, inUTF16(binary.LittleEndian, mark+text), inUTF16(binary.BigEndian, mark+text)}
}

func TestRead_AllEncodings(t *testing.T) {
	const text = "\r\n token@bücher:1 \r\nnext\r\n"
	path := filepath.Join(t.TempDir(), "file")
	for _, content := range encodings(text) {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		got, err := Read(path)
		require.NoError(t, err)
		require.Equal(t, text, got, "%q", content)

		// An input that stays open is not read to its end.
		line, err := FirstLine(io.MultiReader(strings.NewReader(content), iotest.ErrReader(io.ErrNoProgress)), "input")
		require.NoError(t, err)
		require.Equal(t, "token@bücher:1", line, "%q", content)
	}
	joined, err := Text("\uFEFFa\n\uFEFFb\n")
	require.NoError(t, err)
	require.Equal(t, "a\nb\n", joined)
}

func TestRead_NamesAnyOtherEncoding(t *testing.T) {
	const noMark, damaged = "UTF-16 without a byte order mark", "is not valid UTF-16"
	wide := inUTF16(binary.LittleEndian, "\uFEFFhunter2")
	path := filepath.Join(t.TempDir(), "file")
	for content, want := range map[string]string{
		"\nhunter2\xe9":     "line 2 is not UTF-8",
		"\uFEFFhunter2\xe9": "line 1 is not UTF-8",
		inUTF16(binary.LittleEndian, "\nhunter2\n"): noMark,
		inUTF16(binary.BigEndian, "hunter2\n"):      noMark,
		"\xff\xfe\x00\x00h\x00\x00\x00":             "UTF-32",
		wide + "x":                                  damaged,
		wide + "\x00\xd8x\x00":                      damaged, // half of a surrogate pair
	} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		_, err := Read(path)
		require.ErrorContains(t, err, want, "%q", content)
		require.ErrorContains(t, err, path)
		require.NotContains(t, err.Error(), "hunter2")

		_, err = FirstLine(strings.NewReader(content), "input")
		require.ErrorIs(t, err, ErrEncoding, "%q", content)
	}
	_, err := Text("\xff\xfehunter22") // after $(cat FILE)
	require.ErrorContains(t, err, damaged)
}

func TestLenientText_KeepsOtherBytes(t *testing.T) {
	text, err := LenientText("\uFEFFcaf\xe9\n")
	require.NoError(t, err)
	require.Equal(t, "caf\xe9\n", text)
	_, err = LenientText("a\x00\n\x00")
	require.ErrorIs(t, err, ErrEncoding)
}

func TestRead_IsBounded(t *testing.T) {
	_, err := Read("/dev/zero")
	require.ErrorIs(t, err, ErrTooLarge)
	require.ErrorContains(t, err, "/dev/zero")
	for _, filler := range []string{"x", "\n"} {
		_, err = FirstLine(strings.NewReader(strings.Repeat(filler, MaxBytes+1)), "input")
		require.ErrorIs(t, err, ErrTooLarge)
	}
	content, err := ReadAll(strings.NewReader(strings.Repeat("x", MaxBytes)), "input")
	require.NoError(t, err)
	require.Len(t, content, MaxBytes)

	_, err = Read(t.TempDir())
	require.ErrorIs(t, err, syscall.EISDIR)
	_, err = Read(filepath.Join(t.TempDir(), "missing"))
	require.ErrorIs(t, err, fs.ErrNotExist)
}

func TestRead_Pipe(t *testing.T) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	fmt.Fprint(w, "token")
	require.NoError(t, w.Close())
	path := fmt.Sprint("/dev/fd/", r.Fd())
	text, err := Read(path)
	require.NoError(t, err)
	require.Equal(t, "token", text)
	require.True(t, IsPipe(path))
	require.False(t, IsPipe("doc.go"))
}

// FuzzText: no input panics, and a text with some ASCII is the same in each encoding.
func FuzzText(f *testing.F) {
	f.Add("token\r\n")
	f.Add("\xff\xfe\x00\xd8\n")
	f.Fuzz(func(t *testing.T, input string) {
		_, _ = Text(input)
		_, _ = FirstLine(strings.NewReader(input), "input")
		text := "mt" + strings.NewReplacer("\uFEFF", "", "\uFFFD", "", "\x00", "").Replace(strings.ToValidUTF8(input, "?"))
		for _, content := range encodings(text) {
			got, err := Text(content)
			require.NoError(t, err)
			require.Equal(t, text, got)
		}
	})
}
