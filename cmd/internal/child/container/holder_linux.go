package container

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"
	"golang.org/x/sys/unix"
)

const (
	holderCommand = "image-holder"
	// bundleDir is where the holder assembles the container. It gets a new file system, which only
	// the holder and its hooks see. So any directory would do that exists and that hooks do not need.
	bundleDir = "/dev/pts"
	rootDir   = bundleDir + "/rootfs"
)

var errNotByHand = errors.New("an agent starts this for a job with --image; it is not called by hand")

// runHolder builds the container, and sleeps until it is killed. It returns only after an error.
func runHolder() error {
	_ = os.WriteFile("/proc/self/comm", []byte(holderCommand), 0) // else ps shows a number
	plan, overlay, err := receivePlan()
	if err != nil {
		return err
	}
	var namespace unix.Stat_t
	if err := unix.Stat("/proc/self/ns/mnt", &namespace); err != nil {
		return fmt.Errorf("find the mount namespace: %w", err)
	}
	if err := assemble(plan, overlay); err != nil {
		return err
	}
	if err := runHooks(plan.Hooks); err != nil {
		return err
	}
	scratch := makeScratchDirs()
	if plan.ReadOnly {
		if err := protectImage(scratch); err != nil {
			return fmt.Errorf("make the image read-only: %w; mend the image", withoutPath(err))
		}
	}
	if err := pivot(); err != nil {
		return fmt.Errorf("make the image the root directory: %w; the host's own root must not be an initramfs", err)
	}
	// Drop all capabilities. Programs run muster through this process's /proc/PID/exe, which Linux
	// refuses if the holder has capabilities that they lack.
	var none [2]unix.CapUserData
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
		return fmt.Errorf("drop the capabilities: %w", err)
	}
	// For a job of root, the image's shell would regain them, and /proc would then hide its variables.
	_ = unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) // after a failure, the survey has a note
	found := plan.survey(shellIn("/"))                   // only now, since it runs programs of the image
	// Slurm and systemd signal all processes of a job. The holder must stay for programs that survive.
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
	fmt.Printf(readyLine, os.Getpid(), namespace.Ino, shellIn("/"))
	_ = json.NewEncoder(os.Stdout).Encode(found) // the agent notices a failure
	_ = unix.Shutdown(unix.Stdout, unix.SHUT_RDWR)
	for {
		_ = unix.Pause()
	}
}

// receivePlan reads the agent's Plan, and then the overlay's descriptor from the mounter. Both
// arrive on the standard output, which is a socket.
func receivePlan() (plan Plan, overlay int, err error) {
	if _, err := unix.Getsockname(unix.Stdout); err != nil {
		return plan, 0, errNotByHand
	}
	var length uint32
	if err := binary.Read(os.Stdout, binary.BigEndian, &length); err != nil {
		return plan, 0, errNotByHand
	}
	if err := json.NewDecoder(io.LimitReader(os.Stdout, int64(length))).Decode(&plan); err != nil {
		return plan, 0, fmt.Errorf("read the plan: %w", err)
	}
	const descriptorBytes = 4
	rights := make([]byte, unix.CmsgSpace(descriptorBytes))
	_, size, _, _, err := unix.Recvmsg(unix.Stdout, make([]byte, 1), rights, unix.MSG_CMSG_CLOEXEC)
	messages, _ := unix.ParseSocketControlMessage(rights[:size])
	if len(messages) != 1 {
		return plan, 0, fmt.Errorf("receive the overlay: %w", cmp.Or(err, io.ErrUnexpectedEOF))
	}
	descriptors, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return plan, 0, fmt.Errorf("receive the overlay: %w", err)
	}
	return plan, descriptors[0], nil
}

// A source is a Bind with tree, the descriptor of a detached copy of its mounts.
type source struct {
	Bind
	tree int
}

// assemble mounts all files of the container on rootDir.
func assemble(plan Plan, overlay int) error {
	sources, err := openSources(plan.Binds) // first, since bundleDir is about to be hidden
	if err != nil {
		return err
	}
	if err := unix.Mount("bundle", bundleDir, "tmpfs", 0, "mode=0755"); err != nil {
		return fmt.Errorf("mount on %s: %w; %s", bundleDir, err, namespaceRemedy)
	}
	if err := cmp.Or(os.Mkdir(rootDir, 0o755), attach(overlay, rootDir)); err != nil {
		return fmt.Errorf("attach the overlay: %w", err)
	}
	// Edit the image before the binds, while none of its links can lead to a file of the host.
	if err := addUser(plan); err != nil {
		return fmt.Errorf("add the user to its /etc: %w; mend the image, or free space on the host", withoutPath(err))
	}
	linkMuster()
	for _, s := range sources {
		if err := s.mount(); err != nil {
			return fmt.Errorf("cannot mount %q on %q: %w; choose another target, or mend the image",
				s.Source, s.Target, withoutPath(err))
		}
	}
	return nil
}

// openSources clones each bind's mounts, as the user. A bind without a Remedy is optional.
func openSources(binds []Bind) (sources []source, _ error) {
	for _, b := range binds {
		tree, err := unix.OpenTree(unix.AT_FDCWD, b.Source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
		if err == nil {
			sources = append(sources, source{b, tree})
		} else if b.Remedy != "" {
			return nil, fmt.Errorf("cannot mount %q: %w; %s", b.Source, err, b.Remedy)
		}
	}
	return sources, nil
}

// mount attaches the source at its target, which it creates if the image lacks it.
func (s source) mount() error {
	target, err := securejoin.SecureJoin(rootDir, s.Target)
	if err != nil {
		return err
	}
	var stat unix.Stat_t
	if err := unix.Fstat(s.tree, &stat); err != nil {
		return err
	}
	present, err := os.Stat(target)
	isDir := stat.Mode&unix.S_IFMT == unix.S_IFDIR
	switch {
	case err == nil && present.IsDir() != isDir:
		return errors.New("only one of them is a directory")
	case isDir:
		err = os.MkdirAll(target, 0o755)
	case err != nil:
		err = writeFile(target, nil)
	}
	if err == nil && s.ReadOnly {
		readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
		err = unix.MountSetattr(s.tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, readOnly)
	}
	if err != nil {
		return err
	}
	return attach(s.tree, target)
}

// attach mounts a tree, and closes it.
func attach(tree int, target string) error {
	defer unix.Close(tree)
	return unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// makeScratchDirs creates those of scratchDirs that the image lacks, and returns the paths of all.
// It omits any that an odd image or a read-only mount prevents.
func makeScratchDirs() (paths []string) {
	for _, dir := range scratchDirs {
		path, err := securejoin.SecureJoin(rootDir, dir)
		if err == nil && path != rootDir && os.MkdirAll(path, 0o755) == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// protectImage makes writes to the image fail, since they would vanish with the container. It
// follows the hooks, which write there. Each scratch path becomes a mount, and so stays writable.
func protectImage(scratch []string) error {
	for _, path := range scratch {
		if err := unix.Mount(path, path, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return err
		}
	}
	return unix.MountSetattr(unix.AT_FDCWD, rootDir, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
}

// pivot makes rootDir the root. PivotRoot(".", ".") stacks the old root on top; Unmount removes it.
func pivot() error {
	if err := unix.Chdir(rootDir); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return err
	}
	return unix.Unmount(".", unix.MNT_DETACH)
}

func writeFile(path string, content []byte) error {
	return cmp.Or(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644))
}

// withoutPath removes a path below rootDir from an error, since that would mean nothing to a user.
func withoutPath(err error) error {
	if ofPath, ok := errors.AsType[*fs.PathError](err); ok {
		return ofPath.Err
	}
	return err
}
