package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

// User is an account for programs, other than that of the agent.
type User struct {
	Name, Home string
	syscall.Credential
}

// credentialVariables are those that programs never inherit.
var credentialVariables = []string{"MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_SECRET", "MUSTER_SECRET_FILE"}

// inherited returns the variables that the program of an order gets from its agent.
func (a *Agent) inherited(order *musterv1.SpawnOrder, u *User) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "PWD" || u != nil && matches(sessionVariables, name)
	})
	if dir := workingDirectory(a.directoryOf(order)); dir != "" {
		env = append(env, "PWD="+dir)
	}
	if _, err := tlsconf.ParseToken(order.GetPass()); err != nil || a.cfg.Insecure {
		env = append(env, "MUSTER_INSECURE=1")
	}
	if u != nil {
		env = append(env, "USER="+u.Name, "LOGNAME="+u.Name, "HOME="+u.Home)
	}
	return env
}

// checkSecrets refuses to start a program without the value of a secret variable.
func checkSecrets(exec *musterv1.Exec) error {
	for _, v := range exec.GetSecrets() {
		if v.Value == nil {
			return fmt.Errorf("the secret variable %s has no value: the cluster cannot decrypt it, or the agent was restarted just before the start; "+
				"give --secret-env again with 'muster world update' or a new world", v.GetName())
		}
	}
	return nil
}

// withoutValues returns an order that may be written to a disk.
func withoutValues(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if len(order.GetExec().GetSecrets()) == 0 && order.GetEnvironment() == nil {
		return order
	}
	order = proto.CloneOf(order)
	if order.Environment != nil {
		order.Environment.Variables = nil
	}
	for _, v := range order.GetExec().GetSecrets() {
		v.Value = nil
	}
	return order
}

// minSecretLine is the length below which a line of a longer value, such as a brace, reveals
// nothing.
const minSecretLine = 4

// secretLines returns the lines of the values of secret variables, the longest first. An agent that
// has taken over the program does not know them.
func secretLines(exec *musterv1.Exec) (lines []string, known bool) {
	for _, v := range exec.GetSecrets() {
		if v.Value == nil {
			return nil, false
		}
		for line := range strings.Lines(string(v.Value)) {
			if line = strings.TrimSpace(line); len(line) >= min(minSecretLine, len(v.Value)) {
				lines = append(lines, line)
			}
		}
	}
	slices.SortFunc(lines, func(a, b string) int { return len(b) - len(a) }) // one may begin with another
	return lines, true
}

// redact removes the values of secret variables from a text that goes to the cluster. If they are
// unknown, it returns no text.
func redact(text string, exec *musterv1.Exec) string {
	lines, known := secretLines(exec)
	if !known {
		return ""
	}
	var pairs []string
	for _, line := range lines {
		pairs = append(pairs, line, keeper.Redacted)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// sharedLink in the directory of a rank leads to a directory that its program can write to.
const sharedLink = "shared"

// share gives the program of another user a directory, since it cannot enter the state directory.
func (d *StateDir) share(order uint64, u *User) (string, error) {
	if dir := d.shared(order); dir != "" { // of a start that was postponed, maybe by an agent with another user
		if err := errors.Join(os.RemoveAll(keeper.SharedRoot(dir)), os.Remove(filepath.Join(d.rankDir(order), sharedLink))); err != nil {
			return "", err
		}
	}
	parent, err := filepath.Abs(os.TempDir()) // programs may have another working directory
	if err != nil {
		return "", err
	}
	dir, err := keeper.NewSharedDir(parent)
	if err != nil {
		return "", err
	}
	if err := os.Symlink(dir, filepath.Join(d.rankDir(order), sharedLink)); err != nil {
		return "", errors.Join(err, os.Remove(keeper.SharedRoot(dir)))
	}
	return dir, errors.Join(keeper.ShareDir(dir, &u.Credential), d.keepUser(order, u))
}

// shared returns the directory that share has made; empty if there is none.
func (d *StateDir) shared(order uint64) string {
	if d.path == "" || d.local() == nil {
		return ""
	}
	dir, _ := os.Readlink(filepath.Join(d.rankDir(order), sharedLink))
	return dir
}
