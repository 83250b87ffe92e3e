package container

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Apptainer stores the %environment of an image as scripts, which may run any command, such as
// `conda activate`. The holder lets the image's shell source them once. As under Apptainer, they do
// not see the user's variables. If they fail, the job still runs: it has the plain assignments that
// package puller has read, and a note.

const (
	scriptsDir        = "/.singularity.d/env"
	maxVariablesBytes = 1 << 20
	maxComplaintBytes = 300
)

// ownScripts set up Apptainer itself, and are the same in each image.
var ownScripts = []string{"01-base.sh", "94-appsbase.sh", "95-apps.sh", "99-base.sh", "99-runtimevars.sh"}

// sourcing sources its arguments. An image need not have env(1), so the shell then replaces itself
// and waits, while /proc shows its variables. Apptainer's own shell knows `source`, and dash does
// not.
const sourcing = `command -v source >/dev/null || alias source=.
for muster_script; do
	set --
	. "$muster_script" </dev/null >/dev/null
done
exec "$0" -c 'echo; read end'`

// sourceScripts returns the variables that the scripts in dir add to env or change, and any
// trouble.
func sourceScripts(shell, dir string, env []string, timeout time.Duration) (set []string, trouble string) {
	scripts, _ := filepath.Glob(dir + "/*.sh")
	scripts = slices.DeleteFunc(scripts, func(path string) bool { return slices.Contains(ownScripts, filepath.Base(path)) })
	if len(scripts) == 0 {
		return nil, ""
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, fmt.Errorf("they take more than %v", timeout))
	defer cancel()
	var said complaint
	command := exec.Command(shell, append([]string{"-c", sourcing, shell}, scripts...)...)
	command.Env, command.Stderr = env, &said
	all, err := variablesOfShell(ctx, command)
	switch {
	case err != nil:
		return nil, fmt.Sprintf("only the plain assignments in %s apply, since its scripts have failed: %v; mend the image",
			dir, strings.TrimSuffix(fmt.Sprintf("%v: %s", err, said.line()), ": "))
	case said.line() != "":
		trouble = fmt.Sprintf("the scripts in %s say: %s", dir, said.line())
	}
	for _, variable := range all {
		name, _, _ := strings.Cut(variable, "=")
		isOfShell := slices.Contains([]string{"", "_", "PWD", "OLDPWD", "SHLVL"}, name)
		if !isOfShell && !slices.Contains(env, variable) {
			set = append(set, variable)
		}
	}
	return set, trouble
}

// variablesOfShell runs a command with the text of sourcing, and then kills its process group.
func variablesOfShell(ctx context.Context, command *exec.Cmd) ([]string, error) {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.WaitDelay = time.Second
	if _, err := command.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	defer func() {
		_ = syscall.Kill(-command.Process.Pid, syscall.SIGKILL)
		_ = command.Wait()
	}()
	defer context.AfterFunc(ctx, func() { _ = out.Close() })()
	_, err = out.Read(make([]byte, 1))
	switch {
	case err == io.EOF:
		return nil, fmt.Errorf("%s has exited", command.Path)
	case err != nil:
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", command.Process.Pid)) // Linux bounds it
	if len(text) > maxVariablesBytes {
		return nil, fmt.Errorf("their variables exceed %d MiB", maxVariablesBytes>>20)
	}
	return strings.Split(string(text), "\x00"), err
}

// complaint keeps the end of an error output.
type complaint struct{ text []byte }

func (c *complaint) Write(p []byte) (int, error) {
	c.text = append(c.text, p...)
	c.text = c.text[max(len(c.text)-maxComplaintBytes, 0):]
	return len(p), nil
}

func (c *complaint) line() string { return strings.Join(strings.Fields(string(c.text)), " ") }
