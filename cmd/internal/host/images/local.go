package images

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/loginsocket"
)

const (
	containersDir, keeperDir, recordFile = "containers", "keeper", "container.json"
	probedFile                           = "probed"
	// buildTimeout ends the build of a container that waits for a dead mount, or for a hook.
	buildTimeout = 2 * time.Minute
	// scriptTimeout is the part of it that the scripts of a SIF may take.
	scriptTimeout = 30 * time.Second
)

// Local is the Engine of this machine.
type Local struct {
	// Dir holds the images and containers. Its parent must not let other users replace it.
	Dir string
	// Bound is the size of the cache, in bytes; 0 = half of its file system.
	Bound uint64
	// Mounts are added to each container.
	Mounts []*musterv1.Mount
	// CDIDirs have the files that describe the driver; nil = the usual ones.
	CDIDirs []string
	// NVIDIA means that the host has GPUs which need such a file.
	NVIDIA bool
	// Transient means that no later agent adopts the containers, as under `muster run`. Open then
	// skips its checks, so the first Start reports what the machine lacks.
	Transient bool

	host  Host
	space space
	// pullers has a channel for each owner, with one element for each pull that runs.
	pullers sync.Map
}

// Open implements Engine.
func (l *Local) Open(host Host) (adopted []Container, lack error) {
	l.host = host
	if l.Transient && (!exists(l.Dir) || l.makeDirs() != nil) {
		return nil, nil // Start creates Dir, or reports why it cannot
	}
	if err := l.makeDirs(); err != nil {
		return nil, err
	}
	adopted = l.adopt()
	go l.sweep()
	// Skip the checks if containers still run: a host that failed them would lose those jobs.
	if l.Transient || len(adopted) > 0 {
		return adopted, nil
	}
	if _, err := l.readDriver(); err != nil {
		return nil, err
	}
	return nil, l.probeOnce()
}

// makeDirs creates Dir and its subdirectories. Call it before each use, since a cleaner or an
// operator may have deleted them.
func (l *Local) makeDirs() error {
	dir, err := keeper.HoldDir(nil, l.Dir, nil)
	if err == nil {
		defer dir.Close()
		err = cmp.Or(dir.Chmod(0o700), os.MkdirAll(l.path(cacheDir), 0o700), os.MkdirAll(l.path(containersDir), 0o700))
	}
	if err != nil {
		return fmt.Errorf("cannot use the directory for images: %w; give another --image-dir", err)
	}
	return nil
}

func (l *Local) path(names ...string) string { return filepath.Join(l.Dir, filepath.Join(names...)) }

// probeOnce calls probe, unless that has succeeded for this user since the last boot.
func (l *Local) probeOnce() error {
	var storedKey string
	currentKey := keyOf(thisMachine.Boot(), l.host.User)
	if readJSON(l.path(probedFile), &storedKey) && storedKey == currentKey {
		return nil
	}
	if err := l.probe(); err != nil {
		return err
	}
	return l.diskError(writeJSON(l.path(probedFile), currentKey))
}

// probe checks that the machine can run containers, by building one from an empty image.
func (l *Local) probe() error {
	c, err := l.newContainer()
	if err != nil {
		return err
	}
	defer discard(c)
	empty := filepath.Join(c.dir.Name(), rootfsDir)
	if err := makeUsersDir(empty, l.host.User); err != nil {
		return err
	}
	// A read-only bind is the newest feature of Linux that a container needs.
	plan := container.Plan{Binds: []container.Bind{{Source: "/proc", Target: "/proc", ReadOnly: true}}}
	return c.build(context.Background(), empty, plan, keeper.Spec{User: l.host.User})
}

// adopt returns the containers whose holders still run, and discards the others that no process
// uses.
func (l *Local) adopt() (adopted []Container) {
	entries, _ := os.ReadDir(l.path(containersDir))
	for _, entry := range entries {
		dir, err := lockUnused(l.path(containersDir, entry.Name()))
		if err != nil {
			continue
		}
		c := &localContainer{dir: dir}
		c.holder, err = keeper.Adopt(filepath.Join(dir.Name(), keeperDir), c.mark())
		if err == nil && !c.holder.Kept() { // the keeper is gone, so the pid may have been reused
			c.holder.Close()
			c.holder = nil
		}
		isRunning := c.holder != nil && c.holder.Running()
		if !isRunning || !readJSON(filepath.Join(dir.Name(), recordFile), &c.record) {
			go discard(c)
			continue
		}
		c.image, _ = lockShared(l.path(cacheDir, c.record.CacheKey)) // adopt it even if the lock fails
		l.host.ResumeGroup(c.holder.Group())
		adopted = append(adopted, c)
	}
	return adopted
}

// Start implements Engine.
func (l *Local) Start(ctx context.Context, r Request) (Container, error) {
	plan, driverVariables, err := l.planOf(r) // first, so that a bad request fails before a long pull
	if err != nil {
		return nil, err
	}
	image, note, err := l.useImage(r.Source)
	if err != nil {
		return nil, err
	}
	c, err := l.newContainer()
	if err != nil {
		_ = image.Close()
		return nil, err
	}
	c.image = image
	c.record = r.Record()
	c.record.Info = container.Info{Command: slices.Concat(note.Entrypoint, note.Cmd), WorkingDir: note.WorkingDir}
	plan.Survey = container.Survey{Env: note.Env, Certificates: r.Certificates, Homes: r.Usual}
	if note.IsOfApptainer() {
		plan.Survey.ScriptTimeout = scriptTimeout
	}
	earlier, inherits := r.Predecessor.(*localContainer)
	if inherits {
		inherits = earlier.moveFiles(c) == nil // It fails if the predecessor has just ended.
	}
	if err := l.launch(ctx, c, r, plan, driverVariables); err != nil {
		if inherits {
			_ = c.moveFiles(earlier)
		}
		go discard(c) // its holder may hang
		return nil, err
	}
	return c, nil
}

// launch builds a container whose image is set, and stores its record.
func (l *Local) launch(ctx context.Context, c *localContainer, r Request, plan container.Plan, driverVariables []string) (err error) {
	holder := keeper.Spec{User: r.User}
	if !l.Transient {
		holder.Dir = filepath.Join(c.dir.Name(), keeperDir)
		holder.Keep = l.host.Keep
	}
	holder.Group, err = l.host.NewGroup(c.id())
	if err != nil {
		return err
	}
	if err := c.build(ctx, filepath.Join(c.image.Name(), rootfsDir), plan, holder); err != nil {
		return err
	}
	c.record.Info.Env = slices.Concat(plan.Survey.Env, c.record.Info.Env, driverVariables) // the last value counts
	c.record.Info.Image = r.Image.GetName()
	return writeJSON(filepath.Join(c.dir.Name(), recordFile), c.record)
}

// planOf returns what the container of a request adds to its image.
func (l *Local) planOf(r Request) (_ container.Plan, variables []string, err error) {
	var gpus driver
	if r.GPUs {
		gpus, err = l.readDriver()
		if err != nil {
			return container.Plan{}, nil, err
		}
	}
	// Only the job's own mounts get this advice, since a user need not reach all of the host's mounts.
	const remedy = "mount only paths that you can reach on each host"
	named := slices.Concat(bindsOf(l.Mounts, ""), bindsOf(r.Image.GetMounts(), remedy))
	usual := slices.Concat(r.Usual, []string{r.OutputDir})
	if loginsocket.IsOffered() { // The directory, since each new agent replaces the socket.
		usual = append(usual, loginsocket.Dir)
	}
	binds, err := container.Binds(r.Needed, usual, named)
	plan := container.Plan{Name: r.UserName, Home: r.Home, Binds: append(binds, gpus.binds...), Hooks: gpus.hooks, ReadOnly: r.ReadOnly}
	variables = gpus.env
	if r.ReadOnly { // pip would fall back to ~/.local, whose packages override those of every image
		variables = append(slices.Clip(variables), "PIP_USER=0")
	}
	return plan, variables, err
}

func bindsOf(mounts []*musterv1.Mount, remedy string) (binds []container.Bind) {
	for _, m := range mounts {
		binds = append(binds, container.Bind{
			Source: filepath.Clean(m.GetSource()), Target: filepath.Clean(cmp.Or(m.GetTarget(), m.GetSource())),
			ReadOnly: m.GetReadOnly(), Remedy: remedy,
		})
	}
	return binds
}

// localContainer implements Container.
type localContainer struct {
	record     Record
	dir, image *os.File        // locked; image may be nil
	holder     *keeper.Program // nil if none was started
}

func (l *Local) newContainer() (*localContainer, error) {
	dir, err := lockShared(l.path(containersDir, rand.Text()))
	if err != nil {
		return nil, l.diskError(err)
	}
	return &localContainer{dir: dir}, nil
}

func (c *localContainer) id() string { return filepath.Base(c.dir.Name()) }

// mark returns the environment entry by which the holder's processes can be found.
func (c *localContainer) mark() string { return rankenv.Mark(0, c.id()) }

func (c *localContainer) build(ctx context.Context, image string, plan container.Plan, holder keeper.Spec) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, buildTimeout, fmt.Errorf("its container was not ready within %v; "+
		"check the file systems of the home, the working directory and each --mount", buildTimeout))
	defer cancel()
	cfg := container.Config{Plan: plan, Image: image, Dir: c.dir.Name(), Holder: holder, Mark: c.mark()}
	var built container.Info
	c.holder, built, err = container.Start(ctx, cfg)
	info := &c.record.Info
	info.Container, info.Env, info.Findings = built.Container, built.Env, built.Findings
	if c.holder == nil {
		holder.Group.Remove() // a keeper that has started removes the control group itself
	}
	return err
}

func (c *localContainer) Record() Record { return c.record }

func (c *localContainer) Kill() {
	if c.holder != nil {
		c.holder.StopNow(0)
	}
}

func (c *localContainer) Wait() {
	if c.holder != nil {
		_, _ = c.holder.Wait(nil) // it fails only after Close
		c.holder.Close()
	}
}

func (c *localContainer) Remove() {
	if c.image != nil {
		noteUse(c.image.Name())
		unlock(c.image)
	}
	_ = machine.RemoveTree(c.dir.Name()) // the next agent tries again
	unlock(c.dir)
}

// moveFiles gives another container the files that the programs of c have written.
func (c *localContainer) moveFiles(to *localContainer) error {
	return os.Rename(filepath.Join(c.dir.Name(), container.UpperDir), filepath.Join(to.dir.Name(), container.UpperDir))
}

// makeUsersDir creates a directory that belongs to a user; nil means the agent's user.
func makeUsersDir(path string, user *syscall.Credential) error {
	if user == nil { // the parent may pass on another group
		user = &syscall.Credential{Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}
	}
	return cmp.Or(os.Mkdir(path, 0o755), os.Chown(path, int(user.Uid), int(user.Gid)))
}
