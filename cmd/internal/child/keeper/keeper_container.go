package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// A keeper stays outside of a Spec.Container, and reads the program's files through /proc. A Go
// process cannot enter a user namespace, so the keeper starts nsenter, which executes the program
// without a fork. The process thus keeps its parent, control group, signals and descriptors.

var errNoContainer = errors.New("its container has ended, since the process image-holder was killed; restart the job")

// filesOf returns the files as the program of a Spec sees them.
func filesOf(s Spec, host userpath.FS) userpath.FS {
	if s.Container == nil {
		return host
	}
	return host.In(s.Container.procFile("root"))
}

// inspectInContainer checks that the container still exists, finds the program in it, and builds
// the nsenter command. It also checks the interpreter of a script, since a failed exec in nsenter
// would look like a failure of the program. With an error it returns an exit code.
func inspectInContainer(host userpath.FS, s Spec) (_ programFile, code uint32, _ error) {
	namespace, err := host.Stat(s.Container.procFile("ns/mnt"))
	if err != nil || namespace.Sys().(*syscall.Stat_t).Ino != s.Container.Namespace {
		return programFile{}, CodeCannotRun, errNoContainer
	}
	files := filesOf(s, host)
	file, code, err := inspectProgram(files, s)
	if code == CodeNotFound && s.Program == "muster" { // the container's link to muster leads through /proc
		s.Program = s.Container.Muster()
		file, code, err = inspectProgram(files, s)
	}
	if code == CodeNotFound {
		return file, code, missingInImage(s)
	}
	if err != nil {
		return file, code, err
	}
	if interpreter := interpreterOf(file.line); interpreter != "" && !files.MayExecute(interpreter) {
		return file, CodeCannotRun, fmt.Errorf(
			"program %q cannot be run: image %s lacks its interpreter %q; add that to the image",
			s.Program, s.Container.Image, interpreter)
	}
	file.wrapper = wrapperOf(files, s)
	return file, 0, nil
}

func missingInImage(s Spec) error {
	image := s.Container.Image
	switch {
	case slices.Contains([]string{"sh", "/bin/sh"}, s.Program):
		return fmt.Errorf("image %s has no shell: name one of its programs, or add /bin/sh to it", image)
	case strings.Contains(s.Program, "/"):
		remedy := cmp.Or(exe.ShellHint(s.Program), "; --mount adds a directory of the host")
		return fmt.Errorf("program %q was not found in image %s%s", s.Program, image, remedy)
	}
	remedy := cmp.Or(exe.ShellHint(s.Program), "; give its path, or add it to the image")
	return fmt.Errorf("program %q was not found in PATH %q of image %s%s", s.Program, exe.ValueOf(s.Env, "PATH"), image, remedy)
}

// wrapper is the command of the host that becomes a program in a container.
type wrapper struct {
	args []string
	// withheld are variables that nsenter must not get. env(1) sets them inside the container.
	withheld []string
}

// wrapperOf returns the wrapper of a Spec. files are those of its container.
func wrapperOf(files userpath.FS, s Spec) wrapper {
	const envProgram = "/usr/bin/env"
	c := s.Container
	// The directory is named through /proc, since nsenter --wdns would need util-linux 2.38.
	dir := c.procFile("root") + files.Resolve(cmp.Or(s.WorkingDirectory, "/"))
	w := wrapper{args: []string{
		c.Nsenter, "--target", strconv.Itoa(c.Pid), "--user", "--mount", "--preserve-credentials", "--wd=" + dir, "--",
	}}
	// With LD_PRELOAD, the host's loader would miss the image's libraries, and complain in the output.
	// So env sets it inside, unless env would take the program's name for an assignment.
	preload := exe.ValueOf(s.Env, "LD_PRELOAD")
	if preload != "" && files.MayExecute(envProgram) && !strings.Contains(s.Program, "=") {
		w.withheld = []string{"LD_PRELOAD=" + preload}
		w.args = slices.Concat(w.args, []string{envProgram}, w.withheld)
	}
	w.args = slices.Concat(w.args, []string{s.Program}, s.Args)
	return w
}

// environment returns the variables of the command, given those of the program.
func (w wrapper) environment(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(v string) bool { return slices.Contains(w.withheld, v) })
}

// CommandIn returns the command that becomes the program of a Spec with a Container.
func CommandIn(s Spec) (path string, args, env []string, err error) {
	var file programFile
	_ = userpath.As(nil, nil, func(host userpath.FS) { // without a user it cannot fail
		file, _, err = inspectInContainer(host, s)
	})
	return s.Container.Nsenter, file.wrapper.args, file.wrapper.environment(s.Env), err
}
