package images

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"syscall"
	"time"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
)

// Engine has the images and the containers of a machine. It must be safe for concurrent use.
type Engine interface {
	// Open is called first. It returns the containers of the previous agent. lack is why the machine
	// cannot run images, or nil if it can. Open is called again until lack is nil.
	Open(Host) (adopted []Container, lack error)
	// Pull makes one try to put an image into the cache. Its errors are those of puller.Pull.
	Pull(ctx context.Context, source Source, progress func(done, total uint64)) error
	// Has reports whether an image is in the cache now. It may be evicted at any time.
	Has(Source) bool
	// Start builds a container, or returns ErrNotCached.
	Start(context.Context, Request) (Container, error)
}

// ErrNotCached means that an image must be pulled first.
var ErrNotCached = errors.New("the image is not in the cache")

// Host is what a Store and its Engine need of their agent.
type Host struct {
	// User is the account that runs most programs; nil = the agent's.
	User *syscall.Credential
	// Keep is how long a container lasts without an agent.
	Keep time.Duration
	// NewGroup creates the control group of a holder. It returns nil on a host without such groups.
	NewGroup func(name string) (*keeper.Group, error)
	// ResumeGroup takes over such a group from an earlier agent.
	ResumeGroup func(*keeper.Group)
	// AwaitRuns waits until the current runs of a world have ended.
	AwaitRuns func(machine.Generation)
	// Runs reports whether a run of the world with this generation has started, and not ended.
	Runs func(generation uint64) bool
}

// Container is a container that has started. A process, its holder, keeps it open for programs.
type Container interface {
	Record() Record
	// Kill ends the holder. Programs that are already in the container keep running.
	Kill()
	// Wait returns when programs can no longer enter it. Remove then deletes its files.
	Wait()
	Remove()
}

// Record describes a container. Agents of later releases read it.
type Record struct {
	World machine.Generation
	// All further fields but Info are copied from the container's Request.
	Job, Step           uint64 `json:",omitempty"`
	Created             uint64
	Name, Key, CacheKey string
	Info                container.Info
}

// Source is an image, together with the person for whom it is pulled.
type Source struct {
	Image       *musterv1.Image
	Credentials []byte
	Owner       string
	User        *syscall.Credential // nil = the agent's

	try tryTerms
}

// tryTerms is what a Store tells Local about one try of a pull.
type tryTerms struct {
	// needs is the room that an earlier try has lacked. Without it, this try does not begin.
	needs machine.Space
	// uncounted has the cache keys of images that do not count toward the bound: see crowding.go.
	uncounted []string
	// retry is puller.Request.Retry.
	retry func(cause error, pause time.Duration) error
}

// CacheKey differs for each owner, so that knowing a digest gives no access to another's image.
func (s Source) CacheKey() string {
	parts := []any{s.Image.GetDigest(), s.Owner}
	if s.User != nil {
		parts = append(parts, s.User.Uid, s.User.Gid)
	}
	// The digest of a path covers only a part of its content, so two paths can have the same one.
	if image.IsPath(s.Image.GetName()) {
		parts = append(parts, s.Image.GetName())
	}
	return keyOf(parts...)
}

// Request describes a container. Equal requests get the same one.
type Request struct {
	Source
	World machine.Generation
	// Created distinguishes worlds with the same generation, which can repeat after a restore.
	Created uint64
	// Name tells the containers of a world's steps apart. It is empty for the world's own.
	Name string
	// Job is the generation of the job of roles to which the world belongs; 0 = none.
	Job uint64
	// Step orders the containers that end with their steps, from 1 on. It is 0 for all others.
	Step uint64
	// Predecessor is an earlier container with the same world, name and image, but other mounts. The
	// new container takes over the files written in it. The Store sets this field; nil = none.
	Predecessor Container
	// UserName and Home are those of the user.
	UserName, Home string
	// Needed and Usual are host paths to mount. Another mount may hide only a Usual path.
	Needed, Usual []string
	// OutputDir is one more Usual path, or empty. Key omits it, as the keys of adopted containers do.
	OutputDir string
	// Certificates is as in container.Survey.
	Certificates []string
	// GPUs adds the files of the driver.
	GPUs bool
	// ReadOnly is container.Plan.ReadOnly.
	ReadOnly bool
}

// Key identifies the container. It leaves out the credentials, which a stored order lacks.
func (r Request) Key() string {
	key := keyOf(r.CacheKey(), r.World, r.Created, r.Name, r.Needed, r.Usual, bindsOf(r.Image.GetMounts(), ""), r.GPUs)
	if r.Name != "" && r.ReadOnly { // only the steps of a world can differ in that
		return keyOf(key, r.ReadOnly)
	}
	return key
}

// Record returns the record of a container for the request, without its Info.
func (r Request) Record() Record {
	return Record{
		World: r.World, Job: r.Job, Step: r.Step, Created: r.Created, Name: r.Name, Key: r.Key(), CacheKey: r.CacheKey(),
	}
}

func keyOf(parts ...any) string {
	text, _ := json.Marshal(parts) // cannot fail
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%x", sum[:16])
}
