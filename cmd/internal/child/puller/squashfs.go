package puller

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// unsquashfs writes files past the meter, so it runs twice: first to list them for a check against
// the limits, then to extract them. Afterwards normalize corrects their modes and their group.

// allButDev matches each name except "dev", whose devices only root could create. Before version
// 4.5, unsquashfs has no option to exclude a path.
const allButDev = `^(.{1,2}|.{4,}|[^d]..|d[^e].|de[^v])$`

// maxDeviceBytes bounds the names of the other devices, which must fit on a command line.
const maxDeviceBytes = 256 << 10

// A SIF file (Apptainer) has a header and a table of objects. One object is the root file system.
type sifHeader struct {
	_                    [45]byte
	Architecture         [2]byte
	_                    [41]byte
	Objects, TableOffset int64
}

type sifObject struct {
	Type             int32
	IsUsed           bool
	_                [12]byte
	Offset           int64
	_                [176]byte
	FileSystem, Role int32
	_                [376]byte
}

const (
	sifPartition = 0x4004
	sifSquashfs  = 1
	sifRoot      = 2
)

func (c *child) fromSIF(file *os.File) (Result, error) {
	var header sifHeader
	if err := binary.Read(io.NewSectionReader(file, 0, math.MaxInt64), binary.LittleEndian, &header); err != nil {
		return Result{}, unknownFormat(err)
	}
	architectures := map[string]string{"02": "amd64", "04": "arm64", "06": "ppc64le", "11": "s390x", "12": "riscv64"}
	if built, ok := architectures[string(header.Architecture[:])]; ok && built != runtime.GOARCH {
		return Result{}, fmt.Errorf("it is built for linux/%s, and not for linux/%s; "+
			"build it for the platform of the hosts", built, runtime.GOARCH)
	}
	table := io.NewSectionReader(file, header.TableOffset, math.MaxInt32)
	for range min(header.Objects, maxParts) {
		var o sifObject
		if err := binary.Read(table, binary.LittleEndian, &o); err != nil {
			return Result{}, unknownFormat(err)
		}
		if o.IsUsed && o.Type == sifPartition && o.Role == sifRoot && o.FileSystem == sifSquashfs {
			return c.fromSquashfs(file, o.Offset)
		}
	}
	return Result{}, errors.New("the SIF file has no plain squashfs; build it without encryption and without --oci")
}

func (c *child) fromSquashfs(file *os.File, offset int64) (Result, error) {
	if _, err := exec.LookPath("unsquashfs"); err != nil {
		return Result{}, errors.New("the host lacks unsquashfs; install squashfs-tools there, or use an OCI image")
	}
	// unsquashfs opens the file again. The user nobody needs a copy of a file that only root can read.
	file, err := c.reopen(file)
	if err != nil {
		return Result{}, err
	}
	command := func(options ...string) *exec.Cmd {
		cmd := exec.Command("unsquashfs", "-no-progress", "-no-xattrs", "-force", "-dest", ".", "-regex",
			"-processors", "4", "-data-queue", "32", "-frag-queue", "32")
		if offset != 0 {
			options = append(options, "-offset", strconv.FormatInt(offset, 10))
		}
		cmd.Args = append(cmd.Args, options...)
		cmd.Args = append(cmd.Args, "/proc/self/fd/3", allButDev)
		cmd.Env = []string{"LC_ALL=C"}
		cmd.ExtraFiles = []*os.File{file}
		cmd.Stderr = &lastWords{}
		return cmd
	}
	err = c.withSpareGid(func() error {
		devices, err := c.reserveListing(command("-lls"))
		if err != nil {
			return err
		}
		options := []string{"-info"}
		if len(devices) > 0 {
			options = slices.Concat(options, []string{"-exclude-list"}, devices, []string{";"})
		}
		return c.extract(command(options...))
	})
	// Normalize even after an error: the agent can remove a tree only if its directories are writable.
	if err := cmp.Or(err, c.normalize()); err != nil {
		return Result{}, err
	}
	return readSettings()
}

func (c *child) reopen(file *os.File) (*os.File, error) {
	again, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", file.Fd()))
	if errors.Is(err, fs.ErrPermission) {
		return c.spool(file)
	}
	return again, err
}

// reserveListing reserves room for the files that cmd lists. It counts each hard link as a copy,
// since the listing does not mark them. It returns a pattern of unsquashfs for each device node.
func (c *child) reserveListing(cmd *exec.Cmd) (devices []string, _ error) {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// For example: -rw-r--r-- root/root 12 2026-01-31 12:00 ./etc/hostname
	entry := regexp.MustCompile(`^([-a-z])\S{9} .*?[ ,](-?\d+) \d+-\d\d-\d\d \d\d:\d\d \./?(.*)`)
	var size amount
	var deviceBytes int
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		c.advance()
		fields := entry.FindStringSubmatch(lines.Text())
		if fields == nil {
			continue // a heading, or the rest of a name with a line break
		}
		kind, name := fields[1], fields[3]
		if kind == "b" || kind == "c" { // a block or character device
			devices = append(devices, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
			deviceBytes += len(name)
		}
		if deviceBytes > maxDeviceBytes {
			return nil, errors.New("it has too many device nodes outside /dev; build the image without them")
		}
		bytes, _ := strconv.ParseInt(fields[2], 10, 64) // an overflow yields the largest number
		if err := size.add(bytes, 1); err != nil {
			return nil, err
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err
	}
	if err := waitForUnsquashfs(cmd); err != nil {
		return nil, err
	}
	if size.Files == 0 {
		return nil, errors.New("unsquashfs lists no files; check the image, and install squashfs-tools 4.5.1 or later")
	}
	c.total.Store(size.Bytes)
	return devices, c.spend(int64(size.Bytes), size.Files)
}

// extract runs cmd. It reads the progress from /proc, since unsquashfs prints little to a pipe.
func (c *child) extract(cmd *exec.Cmd) error {
	cmd.Stdout = activity{c.meter}
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error)
	go func() { exited <- waitForUnsquashfs(cmd) }()
	for {
		select {
		case err := <-exited:
			return err
		case <-time.After(progressInterval):
		}
		var read, written uint64
		counters, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", cmd.Process.Pid))
		_, _ = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written)
		if written > c.done.Load() {
			c.done.Store(written)
			c.advance()
		}
	}
}

// activity counts any output as work.
type activity struct{ *meter }

func (a activity) Write(p []byte) (int, error) {
	a.advance()
	return len(p), nil
}

func waitForUnsquashfs(cmd *exec.Cmd) error {
	err := cmd.Wait()
	words := fmt.Sprint(cmd.Stderr)
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if strings.Contains(strings.ToLower(words), full.Error()) {
			return full
		}
	}
	if err != nil {
		return fmt.Errorf("unsquashfs failed (%w): %s", err, words)
	}
	return nil
}

// normalize gives all files the user's group, drops set-id bits, and lets the owner read them.
func (c *child) normalize() error {
	if err := os.Chmod("/proc/self/cwd", 0o755); err != nil { // "." would fail if the image's root is not searchable
		return err
	}
	gid := os.Getgid()
	return walk(".", func(name string, info fs.FileInfo) error {
		c.advance()
		if err := os.Lchown(name, -1, gid); err != nil || info.Mode().Type() == fs.ModeSymlink {
			return err
		}
		return os.Chmod(name, safeMode(info.Mode()))
	})
}
