package slurm

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Pyxis is NVIDIA's plugin for Slurm, which adds the options --container-* to sbatch and srun.

func pyxisOptions() Options {
	return slices.Concat(
		Works("container-image= container-mounts= container-workdir= container-env= container-name="),
		Works("container-writable container-readonly"),
		// These describe what Muster does anyway.
		Works("container-mount-home no-container-remap-root no-container-entrypoint"),
		// These are accepted with a warning from pyxisWithoutEffect.
		Works("no-container-mount-home container-remap-root container-entrypoint-log"),
		Refused("container-entrypoint", "begin the command with the entry point of the image"),
		Refused("container-save=",
			"build the image beforehand, or keep the files for later steps with --container-name"),
		Refused("container-unshare=", "omit it, and give each container its own ports"),
	)
}

// pyxisWithoutEffect has the options that get a warning, with the reason.
var pyxisWithoutEffect = map[string]string{
	"no-container-mount-home":  "a container always has your home directory",
	"container-remap-root":     "you keep your user id, and with --container-writable may change all files of the image",
	"container-entrypoint-log": "the entry point does not run",
}

// PyxisVariables returns the settings of the variables PYXIS_*, which all other settings override.
func PyxisVariables(lookUp func(string) (string, bool)) Settings {
	const names = `CONTAINER_IMAGE CONTAINER_MOUNTS CONTAINER_WORKDIR CONTAINER_ENV CONTAINER_NAME CONTAINER_SAVE
		CONTAINER_UNSHARE CONTAINER_ENTRYPOINT CONTAINER_WRITABLE CONTAINER_READONLY CONTAINER_REMAP_ROOT`
	return fromVariables(pyxisOptions(), "PYXIS_", names, lookUp)
}

// Container is what the options of Pyxis ask for. It is part of a Batch, so fields are only added.
type Container struct {
	// Image and Mounts have the forms of --image and --mount, with absolute paths. Since those may
	// have colons, only SplitMount can read a mount.
	Image   string   `json:",omitempty"`
	Mounts  []string `json:",omitempty"`
	Name    string   `json:",omitempty"`
	Workdir string   `json:",omitempty"`
	// Env names the variables that the image does not override.
	Env []string `json:",omitempty"`
	// Writable is Image.Writable.
	Writable bool `json:",omitempty"`
}

// HasDetails reports whether mounts, a working directory or variables are set. All need an image.
func (c Container) HasDetails() bool { return c.Mounts != nil || c.Workdir != "" || c.Env != nil }

// ReadContainer reads the options of Pyxis. Relative paths of the host begin at dir.
func ReadContainer(given Settings, dir string) (c Container, notes []string, _ error) {
	for _, s := range given.inEffect() {
		if !strings.Contains(s.Name, "container-") {
			continue
		}
		if err := c.apply(s, dir); err != nil {
			return c, nil, s.Errorf("%w", err)
		}
		if why := pyxisWithoutEffect[s.Name]; why != "" {
			notes = append(notes, fmt.Sprintf("--%s has no effect: %s", s.Name, why))
		}
	}
	if _, mode, _ := strings.Cut(given.Value("container-name"), ":"); mode != "" && mode != "auto" {
		notes = append(notes, ":"+mode+" in --container-name has no effect: a step enters the container if it exists, and otherwise creates it")
	}
	return c, notes, nil
}

func (c *Container) apply(s Setting, dir string) (err error) {
	if s.value == requiredValue && s.Value == "" {
		return errors.New("the value is empty: specify one, or omit the option")
	}
	isPath := slices.Contains([]string{"container-image", "container-mounts", "container-workdir"}, s.Name)
	if isPath && !utf8.ValidString(s.Value) {
		return errors.New("the value is not valid UTF-8: convert it to UTF-8")
	}
	switch s.Name {
	case "container-image":
		c.Image, err = imageOfPyxis(s.Value, dir)
	case "container-writable", "container-readonly":
		c.Writable = s.Name == "container-writable"
	case "container-workdir":
		c.Workdir = filepath.Join("/", s.Value)
	case "container-env":
		if strings.Contains(s.Value, "=") {
			return errors.New("specify only variable names, and export their values")
		}
		c.Env = append(c.Env, strings.Split(s.Value, ",")...)
	case "container-name":
		if !regexp.MustCompile(`^[^:/\pC]{1,200}(:(auto|create|exec|no_exec)?)?$`).MatchString(s.Value) {
			return errors.New("give at most 200 characters, without a slash or a colon")
		}
		c.Name, _, _ = strings.Cut(s.Value, ":")
	case "container-mounts":
		for entry := range strings.SplitSeq(s.Value, ",") {
			if err := c.readMount(entry, dir); err != nil {
				return err
			}
		}
	}
	return err
}

// imageOfPyxis translates a path, or [docker://][USER@][REGISTRY#]IMAGE[:TAG]. It drops USER, since
// Docker has only one login for each registry.
func imageOfPyxis(text, dir string) (string, error) {
	if isPathForPyxis(text) {
		return absoluteIn(dir, text), nil
	}
	text = strings.TrimPrefix(text, "docker://")
	if strings.Contains(text, "://") {
		return "", errors.New("hosts cannot read images from a daemon: push the image, or specify a file written by 'docker save'")
	}
	withoutDigest, _, _ := strings.Cut(text, "@sha256:")
	afterUser := strings.LastIndex(withoutDigest, "@") + 1
	return text[afterUser:], nil
}

// harmlessMountFlags do not change which files a program can read or write.
const harmlessMountFlags = `bind rbind private rprivate slave rslave nosuid nodev noatime relatime
	x-create=auto x-create=dir x-create=file`

// readMount reads SOURCE[:TARGET[:FLAG+FLAG…]].
func (c *Container) readMount(entry, dir string) error {
	if entry == "" {
		return nil // an empty entry, as in "$MOUNTS,$MORE" with one variable unset
	}
	source, rest, _ := strings.Cut(entry, ":")
	target, flags, _ := strings.Cut(rest, ":")
	target = cmp.Or(target, source)
	if source == "tmpfs" || source == "umount" {
		return fmt.Errorf("%s is not available: mount an empty directory, such as one below $SLURM_TMPDIR", source)
	}
	if !isPathForPyxis(source) || !isPathForPyxis(target) {
		return fmt.Errorf("%.80q is not a valid mount: write SOURCE:TARGET[:ro], and begin both paths with / or ./", entry)
	}
	isReadOnly := false
	for flag := range strings.SplitSeq(flags, "+") {
		switch {
		case flag == "ro" || flag == "rw":
			isReadOnly = flag == "ro"
		case flag != "" && !slices.Contains(strings.Fields(harmlessMountFlags), flag):
			return fmt.Errorf("the flag %.80q is not available: use ro or rw", flag)
		}
	}
	c.AddMount(absoluteIn(dir, source), absoluteIn("/", target), isReadOnly)
	return nil
}

// AddMount adds a mount unless c has it.
func (c *Container) AddMount(source, target string, isReadOnly bool) {
	mount := source + ":" + target
	if isReadOnly {
		mount += ":ro"
	}
	if !slices.Contains(c.Mounts, mount) {
		c.Mounts = append(c.Mounts, mount)
	}
}

// SplitMount is the reverse of AddMount. No user can type a colon within a path, but a source gets
// those of the working directory. So a target has a colon only if it equals its source.
func SplitMount(mount string) (source, target string, isReadOnly bool) {
	paths, isReadOnly := strings.CutSuffix(mount, ":ro")
	for _, text := range []string{mount, paths} {
		half := text[:len(text)/2]
		if text == half+":"+half {
			return half, half, text != mount
		}
	}
	colon := strings.LastIndex(paths, ":")
	if colon < 0 {
		return paths, paths, isReadOnly
	}
	return paths[:colon], paths[colon+1:], isReadOnly
}

func isPathForPyxis(text string) bool { return filepath.IsAbs(text) || strings.HasPrefix(text, ".") }

func absoluteIn(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}
