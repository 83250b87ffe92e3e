package container

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const mounterCommand = "image-mounter"

// mounterCapabilities apply only to the mounter's namespaces, and to the files of the user. The
// overlay keeps them for its own work.
var mounterCapabilities = []uintptr{
	unix.CAP_SYS_ADMIN, unix.CAP_SETUID, unix.CAP_SETGID,
	unix.CAP_CHOWN, unix.CAP_DAC_OVERRIDE, unix.CAP_DAC_READ_SEARCH, unix.CAP_FOWNER, unix.CAP_FSETID,
}

// startMounter starts the mounter, which sends the overlay to socket. A later error goes to fail.
func startMounter(cfg Config, socket *os.File, fail func(error)) error {
	uid, gid := os.Geteuid(), os.Getegid()
	if user := cfg.Holder.User; user != nil {
		uid, gid = int(user.Uid), int(user.Gid)
	}
	upper, work := filepath.Join(cfg.Dir, UpperDir), filepath.Join(cfg.Dir, "work")
	for _, dir := range []string{upper, work} {
		if err := cmp.Or(os.MkdirAll(dir, 0o755), os.Chown(dir, uid, gid)); err != nil {
			return err
		}
	}
	var complaint strings.Builder
	mounter := &exec.Cmd{
		Path: selfPath, Args: []string{"muster", mounterCommand, fmt.Sprint(uid, gid), cfg.Image, upper, work},
		Env: []string{"GOMAXPROCS=1"}, Stdout: socket, Stderr: &complaint,
		SysProcAttr: &syscall.SysProcAttr{
			Setsid:      true,
			Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS,
			UidMappings: []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}},
			GidMappings: []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}},
			AmbientCaps: mounterCapabilities,
		},
	}
	if err := mounter.Start(); err != nil {
		return fmt.Errorf("cannot create a user namespace (%v); %s", errors.Unwrap(err), namespaceRemedy)
	}
	go func() {
		if err := mounter.Wait(); err != nil {
			fail(errors.New(cmp.Or(strings.TrimSpace(complaint.String()), "mount an overlay: "+err.Error())))
		}
	}()
	return nil
}

// runMounter is the mounter's main. args are "UID GID" and the overlay's three directories. It
// opens them as the agent, since the user may not reach them, and then mounts as the user.
func runMounter(args []string) error {
	layers := []string{"lowerdir", "upperdir", "workdir"}
	if len(args) != 1+len(layers) {
		return errNotByHand
	}
	var uid, gid int
	if _, err := fmt.Sscan(args[0], &uid, &gid); err != nil {
		return errNotByHand
	}
	options := map[string]string{"index": "off"} // with an index, no second overlay could take over UpperDir
	for i, layer := range layers {
		dir, err := os.OpenFile(args[1+i], unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return err
		}
		defer dir.Close()
		options[layer] = pathOf(dir)
	}
	if err := cmp.Or(syscall.Setresgid(gid, gid, gid), syscall.Setresuid(uid, uid, uid)); err != nil {
		return fmt.Errorf("become user %d: %w; %s", uid, err, namespaceRemedy)
	}
	overlay, err := mountOverlay(options)
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("cannot mount an overlay: %w; use Linux 5.12 or later, and %s", err, namespaceRemedy)
	}
	if err != nil {
		return fmt.Errorf("cannot mount an overlay: %w; use Linux 5.12 or later with the module overlay, "+
			"and an --image-dir with free space on a local file system such as ext4 or XFS", err)
	}
	// Sending fails only if the holder has gone, and the agent then reports the holder's error.
	_ = unix.Sendmsg(unix.Stdout, []byte{0}, unix.UnixRights(overlay), nil, unix.MSG_NOSIGNAL)
	return nil
}

// mountOverlay returns a mount that is attached nowhere.
func mountOverlay(options map[string]string) (int, error) {
	fs, err := unix.Fsopen("overlay", 0)
	if err != nil {
		return 0, err
	}
	for key, value := range options {
		err = cmp.Or(err, unix.FsconfigSetString(fs, key, value))
	}
	// Without volatile, the end of each container would sync the whole disk of its host.
	for _, flag := range []string{"userxattr", "volatile"} {
		err = cmp.Or(err, unix.FsconfigSetFlag(fs, flag))
	}
	if err := cmp.Or(err, unix.FsconfigCreate(fs)); err != nil {
		return 0, err
	}
	return unix.Fsmount(fs, 0, 0)
}
