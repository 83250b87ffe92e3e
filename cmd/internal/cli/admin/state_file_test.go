package admin

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// saveText is a save that writes a text.
func saveText(text string) func(io.Writer) (int64, error) {
	return func(w io.Writer) (int64, error) { return io.Copy(w, strings.NewReader(text)) }
}

// TestSaveFile: links stay links, whatever they lead to.
func TestSaveFile(t *testing.T) {
	for name, test := range map[string]struct {
		links   map[string]string // by path
		save    string
		written string
	}{
		"new file":       {save: "new", written: "new"},
		"existing file":  {save: "old", written: "old"},
		"link":           {links: map[string]string{"link": "old"}, save: "link", written: "old"},
		"dangling link":  {links: map[string]string{"link": "sub/new"}, save: "link", written: "sub/new"},
		"link to a link": {links: map[string]string{"link": "sub/next", "sub/next": "../old"}, save: "link", written: "old"},
		"link below a linked directory": {
			links: map[string]string{"dir": "sub/deep", "sub/deep/link": "../new"}, save: "dir/link", written: "sub/new",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			require.NoError(t, os.MkdirAll("sub/deep", 0o700))
			require.NoError(t, os.WriteFile("old", []byte("old"), 0o600))
			for path, to := range test.links {
				require.NoError(t, os.Symlink(to, path))
			}
			kept, err := os.Open("old")
			require.NoError(t, err)
			defer kept.Close()

			_, err = saveFile(t.Context(), test.save, func(w io.Writer) (int64, error) {
				_, _ = io.WriteString(w, "half")
				return 4, errors.New("the server is gone")
			})
			require.ErrorContains(t, err, "the server is gone")
			before, _ := os.ReadFile(test.save)
			require.NotContains(t, string(before), "half")

			size, err := saveFile(t.Context(), test.save, saveText("state"))
			require.NoError(t, err)
			require.Equal(t, int64(5), size)
			got, err := os.ReadFile(test.written)
			require.NoError(t, err)
			require.Equal(t, "state", string(got))
			old, err := io.ReadAll(kept)
			require.NoError(t, err)
			require.Equal(t, "old", string(old), "replaced in one step: a reader of the old file is not disturbed")
			for path, to := range test.links {
				link, err := os.Readlink(path)
				require.NoError(t, err)
				require.Equal(t, to, link)
			}
			leftovers, err := filepath.Glob("*/.*")
			require.NoError(t, err)
			require.Empty(t, leftovers)
		})
	}
}

// TestSaveFile_Pipe: a pipe is written into and stays a pipe. Without a reader the context ends the
// attempt.
func TestSaveFile_Pipe(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	read := make(chan string, 1)
	go func() {
		b, _ := os.ReadFile(pipe)
		read <- string(b)
	}()
	size, err := saveFile(t.Context(), pipe, saveText("state"))
	require.NoError(t, err)
	require.Equal(t, int64(5), size)
	require.Equal(t, "state", <-read)
	info, err := os.Lstat(pipe)
	require.NoError(t, err)
	require.Equal(t, os.ModeNamedPipe, info.Mode().Type())

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err = saveFile(ctx, pipe, saveText("state"))
	require.ErrorContains(t, err, "no process reads from it")
	reader, err := os.OpenFile(pipe, os.O_RDONLY|syscall.O_NONBLOCK, 0) // lets the abandoned attempt to open it return
	require.NoError(t, err)
	defer reader.Close()

	ctx, cancel = context.WithCancel(t.Context())
	_, err = saveFile(ctx, pipe, func(w io.Writer) (int64, error) {
		cancel()
		return saveText(strings.Repeat("x", 1<<20))(w) // more than a pipe holds
	})
	require.ErrorIs(t, err, os.ErrClosed)
}
