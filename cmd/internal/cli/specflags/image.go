package specflags

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
	"muster/transport/input"
)

// imageFlags describe an image. PinImages finds its digest.
type imageFlags struct {
	name     string
	mounts   []string
	writable bool
	// fileDir is the directory of the job file, or empty. Relative sources of mounts start there,
	// except for typedMounts, which come from the command line.
	fileDir     string
	typedMounts []string
}

func (f *imageFlags) register(cmd *cobra.Command) {
	flagdef.TextOf(readImage)(cmd, &f.name, "image", "",
		"container image to run the program in: a registry reference, or a path such as ./train.sif; "+
			"if you omit the program, the image's entry point runs",
		filesHelp.At(33))
	flagdef.Names(cmd, &f.mounts, "mount", nil,
		"host path to mount in the container, as SOURCE[:TARGET][:ro]; may be repeated",
		filesHelp.At(36))
	flagdef.Bool(cmd, &f.writable, "writable", false,
		"allow writes anywhere in the image; those files are lost when the job leaves the host")
}

func readImage(text string) (clean, warning string, err error) {
	return input.ExpandHome(strings.TrimSpace(text)), "", nil
}

// HasImage reports whether a command has --image, which makes its program optional.
func HasImage(cmd *cobra.Command) bool { return cmd.Flags().Changed("image") }

// describe returns an image that is not pinned yet, or nil without --image.
func (f *imageFlags) describe(cmd *cobra.Command) (*musterv1.Image, error) {
	switch {
	case !HasImage(cmd) && len(f.mounts) > 0:
		return nil, parse.Usagef("--mount needs --image: without one, the program sees all files of its host")
	case !HasImage(cmd) && f.writable:
		return nil, parse.Usagef("--writable needs --image: omit it")
	case !HasImage(cmd):
		return nil, nil
	case f.name == "":
		return nil, parse.Usagef("--image is empty: specify a registry reference, or a path such as ./train.sif")
	}
	mounts, err := f.parsedMounts()
	return &musterv1.Image{Name: f.name, Digest: unpinned, Mounts: mounts, Writable: f.writable}, err
}

func noteExportsBeatenByImage(cmd *cobra.Command, export []string, exec *musterv1.Exec) {
	if exec.GetImage() != nil {
		NoteExportsInImage(cmd.ErrOrStderr(), export)
	}
}

// NoteExportsInImage names each item of --export that yields to an image, unlike with --env.
func NoteExportsInImage(log io.Writer, export []string) {
	for _, item := range parse.Items(strings.Join(export, ",")) {
		name, _, _ := strings.Cut(item, "=")
		if rankenv.YieldsToImage(name) {
			fmt.Fprintf(log, "muster: note: --export %s may be overridden by the image; set it with --env instead\n", name)
		}
	}
}

// resolvePaths makes the paths of a job file relative to its directory.
func (f *imageFlags) resolvePaths(dir string, isNameTyped bool, typedMounts []string) {
	if image.IsPath(f.name) && !isNameTyped {
		f.name = input.Join(dir, f.name)
	}
	f.fileDir, f.typedMounts = dir, typedMounts
}

// parsedMounts keeps the last mount for each target, so that a role can override a default.
func (f *imageFlags) parsedMounts() (mounts []*musterv1.Mount, _ error) {
	for _, text := range f.mounts {
		isOption := slices.Contains([]string{"ro", "rw", "z", "Z"}, text) // the flag splits "a:b,ro" at the comma
		if isOption || strings.HasPrefix(text, "type=") {
			return nil, parse.Usagef("--mount %.80q is in Docker's form: use SOURCE[:TARGET][:ro]", text)
		}
		mount, err := image.ParseMount(text)
		if err != nil {
			return nil, parse.Usagef("--mount: %w", err)
		}
		if f.fileDir != "" && !slices.Contains(f.typedMounts, text) {
			source, _, _ := strings.Cut(text, ":")
			mount.Source = input.Join(f.fileDir, input.ExpandHome(source))
		}
		mounts = slices.DeleteFunc(mounts, func(m *musterv1.Mount) bool { return targetOf(m) == targetOf(mount) })
		mounts = append(mounts, mount)
	}
	return mounts, nil
}

func targetOf(mount *musterv1.Mount) string { return cmp.Or(mount.Target, mount.Source) }

// hostPath translates a path that the program sees in its image to the path on the host. Besides
// its mounts, the program sees its working directory dir, the home and the temporary directory. ok
// is false for a file that probably belongs to the image.
func (f *imageFlags) hostPath(inside, dir string) (outside string, ok bool) {
	if f.name == "" || !filepath.IsAbs(inside) {
		return inside, true
	}
	mounts, _ := f.parsedMounts() // describe reports the error
	for _, shared := range []string{dir, input.ExpandHome("~"), os.TempDir()} {
		mounts = append(mounts, &musterv1.Mount{Source: shared})
	}
	innermost := "/" // the root is always the image's
	for _, mount := range mounts {
		target := targetOf(mount)
		below, _ := filepath.Rel(target, inside)
		if filepath.IsLocal(below) && len(target) > len(innermost) {
			innermost = target
			outside = filepath.Join(mount.Source, below)
		}
	}
	return outside, outside != ""
}

// DefaultName returns the name of a job before its number. Without a command, that is the last part
// of the image's name: train for both lab/train:1 and ./train.sif.
func DefaultName(command []string, imageName string, maxRunes int) string {
	if len(command) > 0 {
		return parse.NameOfCommand(command, maxRunes)
	}
	stem := path.Base(imageName)
	if end := strings.IndexAny(stem, ":@."); end >= 0 {
		stem = stem[:end]
	}
	return parse.NameOfCommand([]string{stem}, maxRunes)
}
