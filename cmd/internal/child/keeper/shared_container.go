package keeper

import "strconv"

// Container is a pair of user and mount namespaces, which package container has built.
type Container struct {
	// Pid is the process that holds them.
	Pid int
	// Namespace is the inode of the mount namespace. It reveals if another process has reused Pid.
	Namespace uint64
	// Nsenter is the path of util-linux's program on the host.
	Nsenter string
	// Image names the image in messages. Shell is the user's shell inside the container.
	Image, Shell string
}

// Muster returns a path of the muster binary that works inside.
func (c Container) Muster() string { return c.procFile("exe") }

func (c Container) procFile(name string) string { return "/proc/" + strconv.Itoa(c.Pid) + "/" + name }
