package sshd

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSFTP_CopiesData(t *testing.T) {
	c := newSFTPClient(t)
	require.NoError(t, os.WriteFile("a", []byte("012345"), 0o600))
	require.NoError(t, os.Link("a", "link"))
	a, b := c.open("a", fxfRead|fxfWrite), c.open("b", fxfWrite|fxfCreate)
	copies := func(code uint32, from string, offset, length uint64, to string, toOffset uint64) {
		t.Helper()
		c.gets(code, fxpExtended, "copy-data", from, offset, length, to, toOffset)
	}
	copies(fxOK, a, 1, 0, b, 0)
	c.holds("b", "12345")
	copies(fxOK, a, 4, 2, b, 1)
	c.holds("b", "14545")
	copies(fxEOF, a, 5, 2, b, 0)
	c.holds("b", "54545")
	copies(fxOK, a, 0, 2, c.open("b", fxfWrite|fxfAppend), 0)
	c.holds("b", "5454501")

	// None of these changes a file.
	copies(fxOK, a, 100, 0, b, 0)
	copies(fxFailure, a, 0, 1, a, 6)
	copies(fxFailure, a, 0, 1, c.open("link", fxfWrite), 6)
	copies(fxFailure, c.open("/dev/zero", fxfRead), 0, 1, b, 0)
	copies(fxFailure, a, 0, 0, "closed", 0)
	copies(fxFailure, "closed", 0, 0, b, 0)
	copies(fxNoSuchFile, a, 0, 0, c.open("b", fxfRead), 0)
	copies(fxBadMessage, a, 1<<63, 0, b, 0)
	copies(fxBadMessage, a, 0, 1<<63, b, 0)
	copies(fxBadMessage, a, 0, 0, b, 1<<63)
	c.gets(fxBadMessage, fxpExtended, "copy-data", a, uint64(0), uint64(0), b)
	c.holds("a", "012345")
	c.holds("b", "5454501")
}
