package sshd

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
)

// sftpPacket encodes a request with the ID 7. An int has 32 bits.
func sftpPacket(kind byte, fields ...any) []byte {
	packet := []byte{0, 0, 0, 0, kind, 0, 0, 0, 7}
	for _, field := range fields {
		switch field := field.(type) {
		case int:
			packet = binary.BigEndian.AppendUint32(packet, uint32(field))
		case uint64:
			packet = binary.BigEndian.AppendUint64(packet, field)
		default:
			packet = append(packet, ssh.Marshal(struct{ Text string }{field.(string)})...)
		}
	}
	binary.BigEndian.PutUint32(packet, uint32(len(packet)-4))
	return packet
}

// sftpReply is an answer without its length and its ID.
type sftpReply struct {
	kind byte
	sftpFields
}

type sftpClient struct {
	t  *testing.T
	in io.Reader
	to io.Writer
}

// newSFTPClient starts a server in a new working directory.
func newSFTPClient(t *testing.T) sftpClient {
	t.Chdir(t.TempDir())
	serverIn, to, err := os.Pipe()
	require.NoError(t, err)
	in, serverOut, err := os.Pipe()
	require.NoError(t, err)
	var server sync.WaitGroup
	server.Go(func() {
		_ = serveSFTP(serverIn, serverOut) // the client then misses an answer
		_, _ = serverIn.Close(), serverOut.Close()
	})
	t.Cleanup(func() {
		_, _ = to.Close(), in.Close()
		server.Wait()
	})
	return sftpClient{t, in, to}
}

// pipeline sends all requests without waiting for an answer.
func (c sftpClient) pipeline(requests ...[]byte) (replies []*sftpReply) {
	c.t.Helper()
	go func() { _, _ = c.to.Write(bytes.Join(requests, nil)) }()
	for range requests {
		packet, err := readSFTPPacket(c.in, nil)
		require.NoError(c.t, err)
		replies = append(replies, &sftpReply{packet[0], sftpFields{rest: packet[5:]}})
	}
	return replies
}

func (c sftpClient) ask(answer, kind byte, fields ...any) *sftpReply {
	c.t.Helper()
	reply := c.pipeline(sftpPacket(kind, fields...))[0]
	require.Equal(c.t, answer, reply.kind, "%q", reply.rest)
	return reply
}

func (c sftpClient) gets(code uint32, kind byte, fields ...any) {
	c.t.Helper()
	reply := c.ask(fxpStatus, kind, fields...)
	require.Equal(c.t, code, reply.uint32(), "%s", reply.bytes())
}

func (c sftpClient) open(path string, flags int) string {
	c.t.Helper()
	return string(c.ask(fxpHandle, fxpOpen, path, flags, 0).bytes())
}

func (c sftpClient) holds(path, want string) {
	c.t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(c.t, err)
	require.Equal(c.t, want, string(content))
}

func TestSFTP_KeepsTheOrderAcrossHandlesAndNames(t *testing.T) {
	c := newSFTPClient(t)
	first, second := c.open("a", fxfWrite|fxfCreate), c.open("a", fxfWrite)
	for range 50 {
		c.pipeline(
			sftpPacket(fxpWrite, first, uint64(0), strings.Repeat("x", 40000)),
			sftpPacket(fxpWrite, second, uint64(0), "older"),
			sftpPacket(fxpRename, "a", "b"),
			sftpPacket(fxpSetstat, "b", fxAttrSize, uint64(5)),
			sftpPacket(fxpWrite, first, uint64(0), "new"),
			sftpPacket(fxpFsetstat, second, fxAttrTimes, 1000, 2000),
		)
		attributes := c.ask(fxpAttrs, fxpStat, "b").attributes()
		require.EqualValues(t, 1000, attributes.times[0].Sec)
		require.EqualValues(t, 2000, attributes.times[1].Sec)
		c.holds("b", "newer")
		c.gets(fxOK, fxpRename, "b", "a")
	}
}

func TestSFTP_ReadsInFull(t *testing.T) {
	c := newSFTPClient(t)
	handle, data := c.open("a", fxfRead|fxfWrite|fxfCreate), strings.Repeat("0123", sftpMaxData/4)
	c.gets(fxOK, fxpWrite, handle, uint64(10), data)
	require.True(t, data[:sftpMaxRead] == string(c.ask(fxpData, fxpRead, handle, uint64(10), sftpMaxRead).bytes()))
	require.Equal(t, 255<<10, len(c.ask(fxpData, fxpRead, handle, uint64(0), -1).bytes()))
	require.Equal(t, "23", string(c.ask(fxpData, fxpRead, handle, uint64(sftpMaxData+8), 100).bytes()))
	c.gets(fxEOF, fxpRead, handle, uint64(sftpMaxData+10), 100)
	c.gets(fxFailure, fxpRead, handle, uint64(1<<63), 100)
}

func TestSFTP_AppliesModesAndFlags(t *testing.T) {
	c := newSFTPClient(t)
	c.gets(fxOK, fxpMkdir, "dir", fxAttrMode, 0o500)
	require.EqualValues(t, 0o500, c.ask(fxpAttrs, fxpStat, "dir").attributes().mode&0o777)
	c.ask(fxpHandle, fxpOpen, "a", fxfWrite|fxfCreate|fxfExclusive, fxAttrMode, 0o700)
	require.EqualValues(t, 0o700, c.ask(fxpAttrs, fxpStat, "a").attributes().mode)
	c.gets(fxFailure, fxpOpen, "a", fxfWrite|fxfCreate|fxfExclusive, 0)

	appending := c.open("a", fxfWrite|fxfAppend)
	c.gets(fxOK, fxpWrite, appending, uint64(0), "one")
	c.gets(fxOK, fxpWrite, appending, uint64(0), "two")
	c.holds("a", "onetwo")

	c.open("b", fxfCreate)
	c.gets(fxFailure, fxpRename, "b", "a")
	c.gets(fxNoSuchFile, fxpRmdir, "a")
	c.ask(fxpStatus, fxpRemove, "dir")
	require.DirExists(t, "dir")
	c.holds("a", "onetwo")

	// The handle outlasts its name.
	c.gets(fxOK, fxpExtended, "posix-rename@openssh.com", "b", "a")
	c.gets(fxOK, fxpFsetstat, appending, fxAttrSize|fxAttrTimes, uint64(2), 1000, 1000)
	require.EqualValues(t, 1000, c.ask(fxpAttrs, fxpFstat, appending).attributes().times[1].Sec)
	require.NotEqualValues(t, 1000, c.ask(fxpAttrs, fxpStat, "a").attributes().times[1].Sec)
	c.holds("a", "")
}

func TestSFTP_ListsEveryNameOnce(t *testing.T) {
	c := newSFTPClient(t)
	want, got := []string{".", ".."}, []string{}
	for length := 1; length <= 2*sftpNamesPerAnswer+1; length++ {
		want = append(want, strings.Repeat("n", length))
		require.NoError(t, os.Symlink("nowhere", want[len(want)-1]))
	}
	handle := string(c.ask(fxpHandle, fxpOpendir, ".").bytes())
	for len(got) < len(want) {
		reply := c.ask(fxpName, fxpReaddir, handle)
		for range reply.uint32() {
			name := string(reply.bytes())
			require.True(t, strings.HasSuffix(string(reply.bytes()), " "+name))
			reply.attributes()
			got = append(got, name)
		}
	}
	c.gets(fxEOF, fxpReaddir, handle)
	require.ElementsMatch(t, want, got)
}

func TestSFTP_BadRequests(t *testing.T) {
	c := newSFTPClient(t)
	handle := c.open("a", fxfWrite|fxfCreate)
	c.gets(fxOK, fxpWrite, handle, uint64(0), "kept")
	c.gets(fxBadMessage, fxpFsetstat, handle, fxAttrSize) // without the size
	c.gets(fxBadMessage, fxpOpen, "a", fxfWrite|fxfTruncate)
	c.gets(fxBadMessage, fxpWrite, handle, uint64(0), -1)
	c.gets(fxBadMessage, fxpRemove, "a\x00")
	c.gets(fxBadMessage, fxpRealpath, strings.Repeat("a/", sftpMaxData/2))
	c.gets(fxUnsupported, 99)
	c.gets(fxUnsupported, fxpExtended, "unknown")
	c.gets(fxOK, fxpClose, handle)
	c.open("a", fxfWrite)
	c.gets(fxFailure, fxpWrite, handle, uint64(0), "late")
	c.holds("a", "kept")

	require.NoError(t, serveSFTP(strings.NewReader(""), io.Discard))
	for _, input := range []string{"\x00", "\x00\x00\x00\x00", "\x00\x00\x00\x05", "\x00\x00\x00\x06\x01", "\xff\xff\xff\xff"} {
		require.Error(t, serveSFTP(strings.NewReader(input), io.Discard), "%q", input)
	}
	full := sftpServer{files: map[string]*sftpFile{}}
	for n := range uint32(sftpMaxFiles) {
		full.files[string(binary.BigEndian.AppendUint32(nil, n))] = nil
	}
	require.ErrorContains(t, full.opendir(sftpRequest{path: "."}), "close some")
}

// FuzzSFTP performs only requests for a handle, since a path could name any file of the machine.
func FuzzSFTP(f *testing.F) {
	f.Add(sftpPacket(fxpRead, "h", uint64(1), 100))
	f.Add(sftpPacket(fxpWrite, "h", uint64(1), "data"))
	f.Add(sftpPacket(fxpFsetstat, "h", 15, uint64(1), 0, 0, 0o600, 1, 2))
	f.Add(sftpPacket(fxpOpen, "a", fxfRead, fxAttrMode, 0o600))
	f.Add(sftpPacket(fxpExtended, "hardlink@openssh.com", "a", "b"))
	file, err := os.CreateTemp(f.TempDir(), "")
	require.NoError(f, err)
	defer file.Close()
	f.Fuzz(func(t *testing.T, input []byte) {
		packet, err := readSFTPPacket(bytes.NewReader(input), nil)
		if err != nil {
			return
		}
		s := sftpServer{files: map[string]*sftpFile{"h": {File: file, fd: int(file.Fd())}}}
		for arguments := range 2 * withAttributes {
			_, _ = s.parse(&sftpFields{rest: packet[5:]}, sftpOperation{arguments: arguments})
		}
		if sftpOperations[packet[0]].arguments&withHandle == 0 || packet[0] == fxpClose {
			return
		}
		answer, err := readSFTPPacket(bytes.NewReader(s.respond(packet)), nil)
		require.NoError(t, err)
		require.Equal(t, packet[1:5], answer[1:5], "the ID")
	})
}
