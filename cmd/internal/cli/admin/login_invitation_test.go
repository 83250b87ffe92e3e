package admin

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/transport/client"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

func newInvitation() client.Login {
	return client.Login{Token: tlsconf.NewToken(tlsconf.KindInvitation, tlsconf.NewSecret().Fingerprint()), Servers: []string{"a:1"}}
}

func TestInvitation_AsPeopleSaveIt(t *testing.T) {
	t.Parallel()
	want, path := newInvitation(), filepath.Join(t.TempDir(), "ann.invitation")
	text := "\r\n" + want.Text() + "\r\n\r\n"
	for _, content := range []string{text, "\uFEFF" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		for _, arg := range []string{path, "-", content} {
			got, err := readInvitation(t.Context(), arg, strings.NewReader(content))
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	}
}

func TestInvitation_ErrorsNameTheFileAndShowNoCredential(t *testing.T) {
	t.Parallel()
	read := func(arg string) error {
		_, err := readInvitation(t.Context(), arg, strings.NewReader("\n"))
		return err
	}
	missing := filepath.Join(t.TempDir(), strings.Repeat("a1", 20), "ann.invitation")
	require.ErrorContains(t, read(missing), missing+`": no such file`)
	require.ErrorContains(t, read("doc.go"), "doc.go: this is not a Muster token or invitation")
	require.ErrorContains(t, read("../testdata"), "testdata: is a directory")
	require.ErrorContains(t, read("-"), "the standard input: it is empty")
	require.ErrorIs(t, read("/dev/zero"), smallfile.ErrTooLarge)

	text := newInvitation().Text()
	afterCat := read("\xff\xfe" + text)
	require.ErrorContains(t, afterCat, "is not valid UTF-16")
	require.NotContains(t, afterCat.Error(), text[30:38])
	for _, damaged := range []string{text[:70], text[5:], "./" + text, `"` + text + `"`, text[:40] + " " + text[40:], strings.ToUpper(text)} {
		err := read(damaged)
		require.ErrorContains(t, err, "neither a whole invitation nor a file")
		require.NotContains(t, strings.ToLower(err.Error()), text[30:38])
	}

	silent, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := readInvitation(ctx, "-", silent)
	require.ErrorIs(t, err, context.Canceled)
}
