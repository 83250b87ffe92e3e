package serve

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/uploads"
	"muster/cmd/internal/parse"
	"muster/transport/image"
)

// runImageDir is the default --image-dir of `muster run`. A home directory is often on NFS, which
// does not support overlay mounts.
const runImageDir = "/var/tmp"

// imageFlags say how an agent runs jobs with --image.
type imageFlags struct {
	dir, cdiDir string
	cacheBytes  int64
	mounts      []string // Only `muster host` has this flag.
}

func (f *imageFlags) register(cmd *cobra.Command, defaultDir string) {
	flagdef.Directory(cmd, &f.dir, "image-dir", "",
		"directory on a local disk for images and containers (default: "+defaultDir+")")
	flagdef.Size(cmd, &f.cacheBytes, "image-cache", 0,
		"disk space for unpacked images, such as 500G (default: half of the disk that stores them)")
	flagdef.Path(cmd, &f.cdiDir, "cdi-dir", "",
		"directory that contains the CDI file for the NVIDIA driver (default: /etc/cdi and /var/run/cdi)")
}

func (f *imageFlags) registerMounts(cmd *cobra.Command) {
	flagdef.Names(cmd, &f.mounts, "image-mount", nil,
		"path to mount into every job that uses --image, as SOURCE[:TARGET][:ro], such as /scratch; may be repeated")
}

// engine returns the agent's container engine. stateDir is empty for `muster run` and `dev`.
func (f *imageFlags) engine(stateDir string) (_ images.Engine, err error) {
	if f.cacheBytes < 0 {
		return nil, parse.Usagef("--image-cache %d: give a size such as 500G", f.cacheBytes)
	}
	local := &images.Local{Bound: uint64(f.cacheBytes), NVIDIA: gpu.HasNVIDIA(), Transient: stateDir == ""}
	if f.cdiDir != "" {
		local.CDIDirs = []string{f.cdiDir}
		local.NVIDIA = true
	}
	for _, text := range f.mounts {
		mount, err := image.ParseMount(text)
		if err != nil {
			return nil, parse.Usagef("--image-mount: %w", err)
		}
		local.Mounts = append(local.Mounts, mount)
	}
	local.Dir, err = f.ownDir(stateDir)
	return local, err
}

// ownDir returns the directory for this agent's images and containers. Each state directory gets
// its own, so that the agents of a machine do not adopt each other's containers. Agents without a
// state directory, as in `muster run`, share one directory per user.
func (f *imageFlags) ownDir(stateDir string) (string, error) {
	if f.dir == "" && stateDir != "" {
		return filepath.Join(stateDir, "images"), nil
	}
	userDir := fmt.Sprint("muster-images-user-", os.Geteuid())
	if f.dir == "" {
		return filepath.Join(runImageDir, userDir), nil
	}
	parent, err := resolveDir("--image-dir", f.dir)
	if err != nil {
		return "", err
	}
	if stateDir == "" {
		return filepath.Join(parent, userDir), nil
	}
	if part := uploads.ChangeablePart(parent, stateDir); part != "" && os.Geteuid() == 0 {
		return "", parse.Usagef("--image-dir %s: other users can change %s; give a directory that only root can change",
			f.dir, part)
	}
	return filepath.Join(parent, fmt.Sprintf("muster-images-%08x", crc32.ChecksumIEEE([]byte(stateDir)))), nil
}
