package sshd

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

const openSSHServer = "/usr/lib/openssh/sftp-server"

func needOpenSSHServer(t *testing.T) {
	need.Command(t, "install openssh-sftp-server", openSSHServer, "-Q", "requests")
}

// newOpenSSHClient is newSFTPClient for OpenSSH's server.
func newOpenSSHClient(t *testing.T) sftpClient {
	t.Chdir(t.TempDir())
	server := exec.Command(openSSHServer)
	to, _ := server.StdinPipe()
	in, _ := server.StdoutPipe()
	require.NoError(t, server.Start())
	t.Cleanup(func() { _, _ = server.Process.Kill(), server.Wait() })
	return sftpClient{t, in, to}
}

func TestSFTP_AnswersLikeOpenSSH(t *testing.T) {
	needOpenSSHServer(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			want, got := playRequests(newOpenSSHClient(t), seed), playRequests(newSFTPClient(t), seed)
			for i := range min(len(want), len(got)) {
				require.Equal(t, want[i], got[i], "after %q", want[max(0, i-5):i])
			}
			require.Equal(t, len(want), len(got))
		})
	}
}

// playRequests returns a line for each answer, and for each file after each round of requests.
func playRequests(c sftpClient, seed uint64) (lines []string) {
	random := rand.New(rand.NewPCG(seed, 0))
	c.ask(fxpVersion, fxpInit)
	for range 12 {
		handles := []string{c.open(fmt.Sprint("new", random.Uint64()), fxfRead|fxfWrite|fxfCreate)}
		for range 4 {
			flags := random.IntN(2*fxfExclusive) | fxfWrite
			reply := c.pipeline(sftpPacket(fxpOpen, drawFrom(random, drawnPaths), flags, fxAttrMode, drawMode(random)))[0]
			if reply.kind == fxpHandle {
				handles = append(handles, string(reply.bytes()))
			}
			lines = append(lines, fmt.Sprint("open: ", reply.kind))
		}
		var requests [][]byte
		var labels []string
		for range 60 {
			handle := random.IntN(len(handles))
			kind, fields := drawRequest(random, handles[handle])
			requests = append(requests, sftpPacket(kind, fields...))
			label := fmt.Sprintf("request %d %.25v", kind, fields)
			if slices.Contains(fields, any(handles[handle])) {
				label = fmt.Sprintf("request %d for handle %d", kind, handle)
			}
			labels = append(labels, label)
		}
		for i, reply := range c.pipeline(requests...) {
			lines = append(lines, labels[i]+": "+describeReply(c.t, reply))
		}
		for _, handle := range handles {
			c.gets(fxOK, fxpClose, handle)
		}
		listing := string(c.ask(fxpHandle, fxpOpendir, ".").bytes())
		lines = append(lines, describeReply(c.t, c.ask(fxpName, fxpReaddir, listing)))
		lines = append(lines, describeTree(c.t, ".")...)
	}
	return lines
}

// Only drawnLinks ever name a symbolic link. OpenSSH differs for one that leads nowhere: rename
// may replace it, and realpath follows it.
var (
	drawnNames = []string{"a", "b", "c", "d", "d/a", "d/e", "d/e/a"}
	drawnLinks = []string{"l", "d/l"}
	drawnPaths = slices.Concat(drawnNames, drawnLinks)
)

func drawFrom(random *rand.Rand, choices []string) string { return choices[random.IntN(len(choices))] }

// drawMode leaves the owner all rights, so that any user can read the tree.
func drawMode(random *rand.Rand) int { return random.IntN(0o10000) | 0o700 }

func drawAttributes(random *rand.Rand) []any {
	flags := random.IntN(2 * fxAttrTimes)
	fields := []any{flags}
	if flags&fxAttrSize != 0 {
		fields = append(fields, random.Uint64N(100_000))
	}
	if flags&fxAttrOwner != 0 {
		fields = append(fields, os.Getuid(), os.Getgid())
	}
	if flags&fxAttrMode != 0 {
		fields = append(fields, drawMode(random))
	}
	if flags&fxAttrTimes != 0 {
		fields = append(fields, random.IntN(latestDrawnTime), random.IntN(latestDrawnTime))
	}
	return fields
}

func drawRequest(random *rand.Rand, handle string) (kind byte, fields []any) {
	name, other := drawFrom(random, drawnNames), drawFrom(random, drawnNames)
	path, link := drawFrom(random, drawnPaths), drawFrom(random, drawnLinks)
	offset, attributes := random.Uint64N(70_000), drawAttributes(random)
	if random.IntN(4) == 0 {
		return fxpWrite, []any{handle, offset, strings.Repeat(fmt.Sprint(random.Uint32()), random.IntN(4000))}
	}
	choices := [][]any{
		{fxpRead, handle, offset, random.IntN(150_000)},
		{fxpFstat, handle},
		{fxpStat, path},
		{fxpLstat, path},
		append([]any{fxpFsetstat, handle}, attributes...),
		append([]any{fxpSetstat, path}, attributes...),
		append([]any{fxpExtended, "lsetstat@openssh.com", path}, attributes...),
		{fxpMkdir, name, fxAttrMode, drawMode(random)},
		{fxpMkdir, "d", 0},
		{fxpRmdir, path},
		{fxpRemove, path},
		{fxpRename, name, other},
		{fxpExtended, "posix-rename@openssh.com", name, other},
		{fxpExtended, "hardlink@openssh.com", name, other},
		{fxpSymlink, path, link},
		{fxpReadlink, path},
		{fxpRealpath, name},
		{fxpExtended, "expand-path@openssh.com", "~/" + name},
	}
	choice := choices[random.IntN(len(choices))]
	return byte(choice[0].(int)), choice[1:]
}

// latestDrawnTime tells the times that a test has set from those of the clock.
const latestDrawnTime = 1_000_000

// describeReply leaves out all that depends on the clock, the directory or the file system.
func describeReply(t *testing.T, reply *sftpReply) string {
	switch reply.kind {
	case fxpStatus:
		return fmt.Sprint("status ", reply.uint32())
	case fxpAttrs:
		return describeAttributes(reply)
	case fxpName:
		dir, err := os.Getwd()
		require.NoError(t, err)
		dir, err = filepath.EvalSymlinks(dir)
		require.NoError(t, err)
		var names []string
		for range reply.uint32() {
			name, long := string(reply.bytes()), strings.Fields(string(reply.bytes()))
			modeLinksAndOwner := long[:min(4, len(long))]
			line := fmt.Sprint(name, modeLinksAndOwner, describeAttributes(reply))
			if name != ".." {
				names = append(names, strings.ReplaceAll(line, dir, "DIR"))
			}
		}
		slices.Sort(names)
		return strings.Join(names, "\n")
	}
	return fmt.Sprintf("type %d, %d bytes, sum %x", reply.kind, len(reply.rest), crc32.ChecksumIEEE(reply.rest))
}

func describeAttributes(reply *sftpReply) string {
	if reply.uint32() == 0 {
		return ""
	}
	size, uid, gid, mode := reply.uint64(), reply.uint32(), reply.uint32(), reply.uint32()
	_, changed := reply.uint32(), reply.uint32()
	if modeColumn(mode)[0] == 'd' {
		size = 0
	}
	return fmt.Sprintf("size %d, owner %d:%d, mode %o, time %d", size, uid, gid, mode, min(changed, latestDrawnTime))
}

// describeTree returns a line for each file, with its mode, time and content.
func describeTree(t *testing.T, dir string) (lines []string) {
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		// FUSE keeps a replaced file under such a name, until a moment after it is closed.
		if err != nil || strings.HasPrefix(entry.Name(), ".fuse_hidden") {
			return err
		}
		info, err := entry.Info()
		require.NoError(t, err)
		content, _ := os.Readlink(filepath.Join(dir, name))
		if info.Mode().IsRegular() {
			data, err := os.ReadFile(filepath.Join(dir, name))
			require.NoError(t, err)
			content = fmt.Sprintf("%d bytes, sum %x", len(data), crc32.ChecksumIEEE(data))
		}
		lines = append(lines, fmt.Sprint(name, " ", info.Mode(), " ", min(info.ModTime().Unix(), latestDrawnTime), " ", content))
		return nil
	}))
	return lines
}

func TestSFTP_DescribesTheMachineLikeOpenSSH(t *testing.T) {
	needOpenSSHServer(t)
	describe := func(c sftpClient) []any {
		c.ask(fxpVersion, fxpInit)
		require.NoError(t, os.MkdirAll("d/e", 0o700))
		require.NoError(t, os.Symlink("d/e", "l"))
		c.gets(fxOK, fxpExtended, "fsync@openssh.com", c.open("a", fxfWrite|fxfCreate))
		space := c.ask(fxpExtendedReply, fxpExtended, "statvfs@openssh.com", ".").rest
		limits := c.ask(fxpExtendedReply, fxpExtended, "limits@openssh.com").rest
		// Free space changes, and the limit on open files is our own.
		facts := []any{space[:16], space[72:], limits[:24]}
		for _, path := range []string{"", "~", "~root", "~no-such-user", "/", "l/..", "l/../new", "new/deeper"} {
			facts = append(facts, path, describeReply(t, c.pipeline(sftpPacket(fxpExtended, "expand-path@openssh.com", path))[0]))
		}
		return facts
	}
	require.Equal(t, describe(newOpenSSHClient(t)), describe(newSFTPClient(t)))
}
