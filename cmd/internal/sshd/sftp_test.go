package sshd

import (
	"bytes"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

type recorded struct{ *bytes.Buffer }

func (recorded) Close() error { return nil }

func TestStrictRmdir(t *testing.T) {
	read := func(packets string) (string, error) {
		got, err := io.ReadAll(&strictRmdir{ReadWriteCloser: recorded{bytes.NewBufferString(packets)}})
		return string(got), err
	}
	const (
		rmdir  = "\x00\x00\x00\x0a\x0fIDID\x00\x00\x00\x01d"
		strict = "\x00\x00\x00\x0b\x0fIDID\x00\x00\x00\x02d/"
		empty  = "\x00\x00\x00\x09\x0fIDID\x00\x00\x00\x00"
		write  = "\x00\x00\x00\x0f\x06" + rmdir // data that look like a request
	)
	got, err := read(write + rmdir + empty + write)
	require.NoError(t, err)
	require.Equal(t, write+strict+empty+write, got)

	for _, bad := range []string{rmdir[:3], rmdir[:12], "\x00\x00\x00\x00\x0f", "\xff\xff\xff\xff\x0f"} {
		got, err = read(bad)
		require.Error(t, err, "%q", bad)
		require.Empty(t, got)
	}
}
