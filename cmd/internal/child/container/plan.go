package container

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"muster/cmd/internal/child/keeper"
)

// MusterPath leads to the muster binary in each container.
const MusterPath = "/.muster"

// Info describes a container that runs. Agents of later releases read it.
type Info struct {
	keeper.Container
	// Env has the variables of the image and of the host's Container Device Interface (CDI) files.
	Env []string
	// Command is the entry point with its arguments, and WorkingDir the directory that it expects.
	Command    []string
	WorkingDir string
	Findings   Findings `json:",omitzero"`
}

// Plan is what the holder adds to an image.
type Plan struct {
	// Name and Home are the user's, for /etc/passwd.
	Name, Home string
	Binds      []Bind
	// Hooks run after the binds, and still see the files of the host.
	Hooks  []specs.Hook
	Survey Survey
	// ReadOnly leaves only the Binds and scratchDirs writable.
	ReadOnly bool
}

// scratchDirs are the directories of an image in which programs expect to write. Nobody
// keeps results there. /tmp is the host's.
var scratchDirs = []string{"/var/tmp", "/run"}

// A Bind makes a path of the host, with all mounts below it, visible in the container.
type Bind struct {
	Source, Target string
	ReadOnly       bool
	// Remedy is the advice in the error if Source cannot be opened. If Remedy is empty, the bind is
	// optional, and is skipped instead.
	Remedy string
}

// systemDirs always come from the image, even if one is the home or the working directory.
var systemDirs = []string{
	"/", "/bin", "/etc", "/lib", "/lib64", "/opt", "/sbin", "/usr", "/usr/bin", "/usr/lib", "/usr/lib64",
	"/usr/local", "/usr/local/bin", "/usr/local/lib", "/usr/sbin", "/usr/share", "/var", "/var/lib",
}

// Binds returns the binds of a container, parents first. needed and usual are paths of the host
// that appear at the same path inside. named are explicit binds, and must not hide a needed path. A
// usual path is omitted if a named bind hides it, or if it is relative or one of systemDirs.
func Binds(needed, usual []string, named []Bind) ([]Bind, error) {
	needed = append([]string{"/proc", "/sys", "/dev"}, needed...)
	usual = append([]string{"/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/tmp"}, usual...)
	var all []Bind
	for _, path := range needed {
		if i := slices.IndexFunc(named, func(b Bind) bool { return b.hides(path) }); i >= 0 {
			return nil, fmt.Errorf("the mount on %q would hide %s, which the job needs; give it another target",
				named[i].Target, path)
		}
		all = append(all, Bind{Source: path, Target: path})
	}
	for _, path := range usual {
		path = filepath.Clean(path)
		same := Bind{Source: path, Target: path}
		isReplaced := slices.ContainsFunc(named, func(b Bind) bool { return b.hides(path) })
		if filepath.IsAbs(path) && !isReplaced && !slices.Contains(systemDirs, path) && !slices.Contains(all, same) {
			all = append(all, same)
		}
	}
	all = append(all, named...)
	slices.SortStableFunc(all, func(a, b Bind) int { return strings.Count(a.Target, "/") - strings.Count(b.Target, "/") })
	return all, nil
}

// hides reports whether b puts other files at a path.
func (b Bind) hides(path string) bool {
	return b.Source != b.Target && strings.HasPrefix(path+"/", strings.TrimSuffix(b.Target, "/")+"/")
}
